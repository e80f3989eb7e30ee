import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { DiskUse } from '../../../agent/engine/disk-fullness.ts';
import { Cleaner, type CleanerOptions } from '../../../agent/maintenance/cleaner.ts';
import { planCleanup } from '../../../agent/maintenance/cleanup-rules.ts';
import { nodeIdLabel, taskIdLabel } from '../../../proto/objects/container-labels.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';

describe('the cleaner of a node', () => {
  let directory: string;
  let clock: VirtualClock;
  let cleaner: Cleaner;
  let removed: string[];
  let disk: DiskUse | undefined;
  let needed: CleanerOptions['needed'];

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'shoal-cleaner-'));
    clock = new VirtualClock();
    removed = [];
    disk = { path: '/images', usedShare: 1 };
    needed = async () => ({});
    const startMs = clock.now();
    const task = (id: string, node: string) => ({
      id,
      name: id,
      imageId: '',
      isStopped: true,
      labels: { [taskIdLabel]: id, [nodeIdLabel]: node },
    });
    cleaner = new Cleaner({
      storage: {
        images: async () => ['a', 'b'].map((id) => ({ id, parentId: '', tags: [], digests: [], labels: {} })),
        containers: async () => [task('task', 'self'), task('foreign', 'other')],
        detailsOf: async () => ({ stoppedAtMs: startMs, hasRestartPolicy: false, hasVolumes: true }),
        removeContainer: async (id) => void removed.push(id),
        removeImage: async ({ id }) => void removed.push(id),
      },
      directory: () => '/images',
      readDiskUse: async () => disk,
      needed: (items) => needed(items),
      nodeId: () => 'self',
      file: join(directory, 'ages'),
      clock,
      log: silentLog,
    });
  });
  afterEach(() => rmSync(directory, { recursive: true }));

  /** Runs one cleanup with an age limit of a minute, and then lets a minute pass. */
  async function clean(): Promise<string[]> {
    await cleaner.follow({ after_ms: 60_000 });
    cleaner.pause();
    await clock.run(60_000);
    return removed;
  }

  it('sets no timer and forgets the ages of objects while the cleanup policy is off', async () => {
    await clean();
    await cleaner.follow({});
    assert.equal(clock.nextDueMs(), undefined);
    assert.deepEqual(removed, []);
    assert.deepEqual(await clean(), ['task']);
  });

  it('removes only objects that are old enough, even when the file that records their ages is damaged, and keeps other nodes’ tasks', async () => {
    writeFileSync(join(directory, 'ages'), '{');
    assert.deepEqual(await clean(), []);
    assert.deepEqual(await clean(), ['a', 'b', 'task']);
  });

  it('keeps an object that becomes needed during a cleanup', async () => {
    await clean();
    needed = async (items) => (removed.length > 0 ? items : {});
    assert.deepEqual(await clean(), ['a']);
  });

  it('removes nothing while the leader is unreachable', async () => {
    await clean();
    needed = () => Promise.reject(new Error('no leader'));
    assert.deepEqual(await clean(), []);
  });

  it('reports a disk whose usage can’t be measured, and removes nothing to free space on that disk', async () => {
    disk = undefined;
    assert.equal(await cleaner.unmeasuredDirectory(), undefined);
    await clock.run(3_600_000);
    await cleaner.follow({ min_free_percent: 99 });
    assert.equal(await cleaner.unmeasuredDirectory(), '/images');
    assert.deepEqual(await cleaner.plan({ min_free_percent: 99 }), {
      Items: [],
      Disk: { Path: '/images', FreePercent: undefined },
    });
    assert.deepEqual(removed, []);
  });

  it('plans the next cleanup without removing anything', async () => {
    await clean();
    const { Items } = await cleaner.plan({ after_ms: 60_000 });
    assert.deepEqual(removed, []);
    const due = Items.filter((item) => item.Rule === 'after' && item.InMs === 0).map(({ Name }) => Name);
    assert.deepEqual(due.sort(), await clean());
    assert.equal(due.length, 3);
  });
});

describe('the plan of a cleanup', () => {
  const hourMs = 3_600_000;
  const image = (id: string, parentId = '') => ({ id, parentId, tags: [], digests: [], labels: {} });
  const container = (name: string, more: object = {}) => ({
    ...{ id: name, name, imageId: `of-${name}`, isStopped: true, labels: {} },
    ...{ stoppedAtMs: 0, hasRestartPolicy: false, hasVolumes: false, ...more },
  });
  const stopped = [
    container('plain'),
    container('restarts', { hasRestartPolicy: true }),
    container('data', { hasVolumes: true }),
    container('composed', { labels: { 'com.docker.compose.project': 'p' } }),
  ];
  const images = [
    image('base'),
    image('of-plain', 'base'),
    image('held'),
    image('of-data', 'held'),
    image('old'),
  ];
  const plan = (policy: object, usedShare: number) => {
    const state = { images, containers: stopped, stopped, needed: new Set<string>(), nodeId: 'self' };
    const items = planCleanup(policy, {
      ...state,
      nowMs: hourMs,
      unusedSince: { old: 0 },
      disk: { path: '/', usedShare },
    });
    return items.map(
      (item) =>
        `${item.Name} ${item.Rule} ${item.Rule === 'keep' ? item.Reason : (item.InMs ?? NaN) / 60_000}`,
    );
  };
  const kept = [
    'restarts keep has a restart policy',
    'data keep has volumes',
    'composed keep belongs to a Compose project',
  ];
  const table: [what: string, policy: object, usedShare: number, rule: string, minutes: number[]][] = [
    ['by age', { after_ms: 2 * hourMs, min_free_percent: 20 }, 0.5, 'after', [60, 180, 180, 60]],
    ['on a full disk', { after_ms: 2 * hourMs, min_free_percent: 20 }, 0.9, 'min-free', [0, 10, 10, 0]],
    ['on a disk with room', { min_free_percent: 20 }, 0.5, 'min-free', [NaN, NaN, NaN, NaN]],
  ];
  for (const [what, policy, usedShare, rule, minutes] of table) {
    it(`removes images after their containers and child images, when cleaning ${what}`, () => {
      const [plain, ...others] = ['plain', 'base', 'of-plain', 'old'].map(
        (name, at) => `${name} ${rule} ${minutes[at]}`,
      );
      assert.deepEqual(plan(policy, usedShare), [plain, ...kept, ...others]);
    });
  }

  it('is empty without a policy', () => assert.deepEqual(plan({}, 0.99), []));
});
