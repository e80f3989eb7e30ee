/** The decisions of `shoal setup --from-swarm --undo`. */
import assert from 'node:assert/strict';
import {
  awaitedServices,
  type Layout,
  layoutOf,
  startRounds,
  stoppedServices,
  undoConstraints,
  withUndoConstraints,
} from '../../../cli/setup/takeover/layout.ts';
import {
  firstRecord,
  hasEntered,
  type TakeoverRecord,
  undoFaults,
  withPhase,
} from '../../../cli/setup/takeover/record.ts';
import type { ListedVolume } from '../../../proto/api/volumes.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { clusterOf, member } from './hosts.ts';
import { host, inspection, mounting, overlay, service, task, tool, volume } from './swarms.ts';

describe('setup: the way back to a Swarm', () => {
  it('stores the phases in the fields of format 1', () => {
    let stored = firstRecord('digest', { h1: 'active' });
    for (const phase of ['imported', 'containers-started', 'undoing'] as const) {
      assert.equal(hasEntered(stored, phase), false);
      stored = withPhase(stored, phase);
      assert.equal(hasEntered(stored, phase), true);
    }
    assert.equal(
      JSON.stringify(stored),
      '{"format":1,"serial":0,"keyDigest":"digest","availability":{"h1":"active"},"layout":{},"volumes":[],' +
        '"isImported":true,"areContainersStarted":true,"isUndoing":true}',
    );
  });

  it('records the host of each replica, and none for a service that has ended', () => {
    const services = [service('db', mounting('v{{.Task.Slot}}'), { Replicas: 3 }), service('once')];
    const tasks = [task('db', 1, 2), task('db', 2, 1), task('once', 1, 1, 'complete')];
    assert.deepEqual(layoutOf(inspection({ services, tasks }).swarm), {
      db: { running: 2, hosts: ['h2', 'h1', null] },
      once: { running: 0 },
    });
  });

  it('puts every replica of random layouts on its host', () => {
    const random = seededRandom(7);
    const below = (limit: number) => random.bytes(1)[0]! % limit;
    for (let run = 0; run < 500; run++) {
      const hostsOf = () =>
        Array.from({ length: 1 + below(5) }, () => ['h1', 'h2', 'h3', 'drained', null][below(5)]!);
      const layout: Layout = Object.fromEntries(
        ['a', 'b', 'c'].map((name) => [name, { running: 1, hosts: hostsOf() }]),
      );
      const placed: Record<string, string[]> = { a: [], b: [], c: [] };
      for (const { hostname, replicas } of startRounds(layout, Object.keys(layout), ['h1', 'h2', 'h3']))
        for (const [name, count] of replicas)
          while (placed[name]!.length < count) placed[name]!.push(hostname);
      for (const [name, { hosts }] of Object.entries(layout))
        assert.deepEqual(
          placed[name],
          hosts!.map((one, index) => (one?.startsWith('h') ? one : (placed[name]![index] ?? 'missing'))),
        );
    }
  });

  it('starts a service whose task waits, unless the user has scaled it since an earlier undo', () => {
    const services = [service('waits'), service('runs'), service('scaled', {}, { Replicas: 0 })];
    const tasks = [{ ...task('waits', 1, 1), Status: { State: 'pending' } }, task('runs', 1, 1)];
    const layout = Object.fromEntries(services.map(({ ID }) => [ID, { running: 1, hosts: ['h1'] }]));
    const stopped = (hasScaled: boolean) =>
      stoppedServices(inspection({ services, tasks }).swarm, layout, { hasScaled }).map(({ ID }) => ID);
    assert.deepEqual([stopped(false), stopped(true)], [['waits', 'scaled'], ['waits']]);
  });

  const limits: [string, object, (string | null)[], string[]][] = [
    ['data on one host', mounting('data'), ['h2', 'h2'], ['node.id!=id1']],
    ['data on all hosts', mounting('data'), ['h1', 'h2'], []],
    ['a replica that has never run', mounting('data'), ['h2', null], []],
    ['no mounts', {}, ['h2'], []],
  ];
  for (const [name, container, hosts, expected] of limits) {
    it(`sets ${expected.length} constraints for a service with ${name}`, () => {
      const { services, nodes } = inspection({ services: [service('db', container)] }).swarm;
      assert.deepEqual(undoConstraints(services[0]!, { db: { running: 1, hosts } }, nodes), expected);
    });
  }

  it('keeps a service’s own constraints on node.id, also one that the undo would set', () => {
    const withConstraints = (...Constraints: string[]) =>
      inspection({ services: [service('db', {}, { template: { Placement: { Constraints } } })] }).swarm;
    const own = ['node.role==worker', 'node.id!=id1'];
    const layout = layoutOf(withConstraints(...own));
    const during = withUndoConstraints(withConstraints(...own).services[0]!, layout, [
      'node.id!=id1',
      'node.id!=id3',
    ]);
    assert.deepEqual(during, [...own, 'node.id!=id3']);
    assert.deepEqual(withUndoConstraints(withConstraints(...during).services[0]!, layout, []), own);
  });

  const waits: [string, object, number, string, { required: string[]; wanted: string[] }][] = [
    ['with data that is pending', mounting('data'), 2, 'pending', { required: ['db'], wanted: ['db'] }],
    ['with data that is assigned', mounting('data'), 2, 'assigned', { required: ['db'], wanted: [] }],
    ['with data that runs', mounting('data'), 2, 'running', { required: [], wanted: [] }],
    ['that was not healthy before', mounting('data'), 1, 'pending', { required: [], wanted: ['db'] }],
    ['without data that is assigned', {}, 2, 'assigned', { required: [], wanted: [] }],
  ];
  for (const [name, container, running, State, expected] of waits) {
    it(`knows how long a round waits for a replica ${name}`, () => {
      const tasks = [{ ...task('db', 1, 1), Status: { State } }];
      const { swarm } = inspection({ services: [service('db', container)], tasks });
      const round = { hostname: 'h1', replicas: new Map([['db', 1]]) };
      assert.deepEqual(awaitedServices(swarm, { db: { running, hosts: ['h1', 'h2'] } }, round), expected);
    });
  }

  const record = {
    availability: { h1: 'active' },
    volumes: [{ name: 'data', hostname: 'h1' }],
  } as unknown as TakeoverRecord;
  const left = {
    ...member(1, 'manager'),
    engineSwarm: { LocalNodeState: 'inactive' },
    savedUntilMs: 2,
    volumes: [volume('data')],
  };
  const cases: [string, { host?: object; volume?: object; members?: number[] }, RegExp][] = [
    ['nothing', {}, /^$/],
    ['a restored volume', { volume: { Generation: 2 } }, /^volume data: it has been moved, restored/],
    ['a converted volume', { volume: { Mirrors: [] } }, /^volume data: /],
    ['a volume that is being moved', { volume: { Operation: {} } }, /^volume data: /],
    ['a removed volume', { host: { volumes: [] } }, /^volume data: /],
    [
      'a removed state',
      { host: { savedUntilMs: undefined } },
      /^h1: the Swarm’s state in .* has been removed$/,
    ],
    [
      'an expired certificate',
      { host: { savedUntilMs: 0 } },
      /^h1: its certificate for the Swarm has expired$/,
    ],
    ['live-restore', { host: { hasLiveRestore: true } }, /^h1: .* live-restore/],
    [
      'a container on a network that the Swarm lacks',
      { host: { standalone: [tool] } },
      /^h1: container tool would lose its network/,
    ],
    ['a newer node', { members: [1, 2] }, /^the Swarm did not have h2/],
    ['a cluster that does not answer', { members: [] }, /^the Shoal cluster does not answer/],
  ];
  for (const [name, changes, fault] of cases) {
    it(`is prevented by ${name}`, () => {
      const members = (changes.members ?? [1]).map((number) => member(number, 'manager'));
      const facts = {
        hosts: [host(1, { ...left, ...changes.host })],
        cluster: members.length > 0 ? clusterOf(members) : undefined,
      };
      const volumes = [{ ID: 'v', Name: 'data', Generation: 1, ...changes.volume }] as ListedVolume[];
      assert.match(
        undoFaults(record, facts, { volumes, networks: [overlay('net', '10.9.0.0/24')] }, 1).join('\n'),
        fault,
      );
    });
  }
});
