/** Tests which volumes are reported because they would not survive the loss of their node. The volume `data` is on n1. */

import assert from 'node:assert/strict';
import { replicationProblems } from '../../../../manager/volumes/replication/replication-problems.ts';
import type { NodeId } from '../../../../proto/objects/ids.ts';
import { stackLabel, type Volume } from '../../../../proto/objects/objects.ts';
import type { MirrorStatus, Pair } from '../../../../proto/objects/pair.ts';
import { capabilitiesLabel } from '../../../../proto/options/agent-capabilities.ts';
import { remedyLine } from '../../../../proto/problems/remedies.ts';
import { projectServiceLabel } from '../../../../proto/syntax/host-directory.ts';
import { plain } from '../../../plain.ts';
import { shoaldLabels } from '../../../shoald-labels.ts';
import { mount, VolumeWorld } from '../volume-world.ts';
import { n1, n2, n3, testPair, testStatus } from './pair-examples.ts';

interface Scene {
  /** Without a pair, the volume is a plain volume. */
  readonly pair?: Partial<Pair>;
  readonly first?: Partial<MirrorStatus>;
  readonly second?: Partial<MirrorStatus>;
  readonly volume?: Partial<Volume>;
  readonly drbd?: readonly NodeId[];
  readonly down?: NodeId;
  readonly service?: Parameters<VolumeWorld['add']>[2];
}

function problemsIn({ drbd = [n1, n2, n3], service = {}, ...scene }: Scene): string[] {
  const world = new VolumeWorld().assign('data', n1).add('db', [mount('data')], service);
  const Labels = { ...shoaldLabels, [capabilitiesLabel]: 'drbd' };
  for (const id of drbd) world.setNode(id, { Description: { Engine: { Labels } } });
  const Pair = scene.pair && testPair(scene.pair);
  const copy = world.marked('data');
  world.has(n1, { ...copy, ...(Pair && { Mirror: testStatus(Pair, n1, scene.first) }) });
  if (Pair?.Secondary) world.has(n2, { ...copy, Mirror: testStatus(Pair, n2, scene.second) });
  const fields: Partial<Volume> = { Seen: 'marker', ...(Pair && { Pair, Copies: 2 }), ...scene.volume };
  world.apply([{ op: 'merge', kind: 'volume', id: world.volume('data')!.ID, fields }]);
  world.settle().schedule();
  if (scene.down) world.setNode(scene.down, { Status: { State: 'down' } });
  return replicationProblems(world.store, world.now).map(({ Cause, Advice = [] }) =>
    [Cause, ...Advice.map((one) => remedyLine(one))].join('\n'),
  );
}

describe('problems of replicated volumes', () => {
  const service = { Labels: { 'shoal.volume.copies': '2' } };
  const single = { State: 'outdated', Secondary: undefined } as const;
  const outdated = { State: 'outdated' } as const;
  const behind = { State: 'behind' } as const;

  for (const [name, scene] of Object.entries<Scene>({
    'a volume that is to have one copy': { drbd: [] },
    'a volume whose conversion can start': { service },
    'two current copies': { pair: {} },
    'a primary that is down, which is another problem': { pair: outdated, down: n1 },
  })) {
    it(`reports nothing for ${name}`, () => assert.deepEqual(problemsIn(scene), []));
  }

  const unrestarted = (Labels: Record<string, string>) =>
    ({ Labels, TaskTemplate: { RestartPolicy: { Condition: 'none' } } }) as const;
  const Outcome = { ID: 'o1', Kind: 'conversion', EndedAt: '', Error: 'no space' } as const;
  const pinned = { TaskTemplate: { Placement: { Constraints: ['node.hostname==n1'] } } };
  const rows: [string, Scene, RegExp][] = [
    [
      'a container that runs without the data',
      { pair: {}, first: { Unreplicated: { Containers: ['db.1.x'], Directories: [] } } },
      /^container db.1.x on node n1 runs without the volume's data.*\n.*on n1: docker stop db.1.x\n/,
    ],
    [
      'the files of such a container, also after a failover',
      {
        pair: {},
        second: {
          Unreplicated: {
            Containers: [],
            Directories: ['/etc', '/my disk/shoal-unreplicated/data/20260131-093000'],
          },
        },
      },
      /on n2: shoal volume import --force data '\/my disk\/.*093000'\n.*on n2: rm -r '\/my disk\/.*093000'/,
    ],
    [
      'an owner without DRBD',
      { service, drbd: [n2] },
      /but has one: node n1 needs "apt-get install drbd-utils/,
    ],
    [
      'a label on a host directory',
      {
        service: { Labels: { ...service.Labels, [projectServiceLabel]: 'db' } },
        volume: { Path: '/srv/data' },
      },
      /directory \/srv\/data of the host can't be replicated.*\n.*: shoal compose down && shoal volume copy --node \S+ data /,
    ],
    [
      'a service without a restart policy',
      { pair: {}, service: unrestarted({}) },
      /service db has no restart policy/,
    ],
    [
      'a project’s service without a restart policy',
      { pair: {}, service: unrestarted({ [stackLabel]: 'shop', [projectServiceLabel]: 'db' }) },
      /give db "restart: unless-stopped" in its compose file; until the next deploy, this does the same: shoal/,
    ],
    [
      'a stack’s service without a restart policy',
      { pair: {}, service: unrestarted({ [stackLabel]: 'shop' }) },
      /give db the restart_policy "condition: any" in its compose file; until the next deploy/,
    ],
    ['a failed conversion', { service, volume: { Outcome } }, /has one: no space\n.*update data --copies 2/],
    ['a pair whose second node is being chosen', { pair: single }, /^it has only one copy\n/],
    [
      'a lack of second nodes',
      { pair: single, drbd: [n1] },
      /no other node .*: node n2 needs .*; node n3 needs/,
    ],
    [
      'services that can’t fail over',
      { pair: {}, service: pinned },
      /can't fail over to node n2: .*constraint.*\n.*--constraint-rm node.hostname==n1 db/,
    ],
    [
      'an error of a current copy',
      { pair: {}, second: { Error: 'no space' } },
      /^on node n2, no space\n.*on n2: journalctl/,
    ],
    [
      'a step that fails on a primary that has lost its secondary',
      { pair: {}, down: n2, first: { Role: 'frozen', Error: 'step disconnect failed' } },
      /n2 \(node down\); on node n1, step disconnect failed\n.*on n1: journalctl/,
    ],
    [
      'a step that fails on a secondary that has lost its primary',
      { pair: {}, down: n1, second: { Error: 'step disconnect failed' } },
      /^on node n2, step disconnect failed\n/,
    ],
    ['a secondary that has lost DRBD', { pair: {}, drbd: [n1] }, /can't fail over to node n2: node n2 needs/],
    [
      'a secondary that is down',
      { pair: outdated, down: n2 },
      /only current copy is on node n1, and the other copy is on n2 \(node down\)\n.*start the host n2.*\n.*new copy after 10m/,
    ],
    [
      'a secondary that is down and can’t be replaced',
      { pair: outdated, down: n2, drbd: [n1, n2] },
      /no other node can have a second copy: node n3 needs/,
    ],
    ['a failed secondary', { pair: outdated, second: { Disk: 'failed' } }, /n2 \(failed\)\n.*on n2: dmesg/],
    ['a failed primary', { pair: {}, first: { Disk: 'failed' } }, /n1 \(failed\)\n.*on n1: dmesg/],
    ['the progress of catching up', { pair: behind, first: { Percent: 40 } }, /n2 \(catching up, 40 %\)/],
    [
      'copies that can’t connect',
      { pair: behind, second: { Link: 'connecting' } },
      /51842\/udp pass between n1 and n2/,
    ],
  ];
  for (const [name, scene, words] of rows) {
    it(`reports ${name}`, () => {
      const [problem = '', ...others] = problemsIn(scene);
      assert.match(plain(problem), words);
      assert.match(problem, /shoal volume inspect --pretty data$/);
      assert.deepEqual(others, []);
    });
  }
});
