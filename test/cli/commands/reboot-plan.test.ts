import assert from 'node:assert/strict';
import {
  awaitedCopies,
  awaitedMoves,
  awaitedReturn,
  awaitedServices,
  rebootOrder,
  type Scene,
  warnings,
} from '../../../cli/commands/reboot/plan.ts';
import { isSystemService } from '../../../cli/daemon/service/systemd.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import type { TaskState } from '../../../proto/objects/task-state.ts';
import { rebootRefusal, specAfterReboot, specForReboot } from '../../../proto/options/reboot.ts';
import {
  makeNode,
  makeService,
  makeSpec,
  makeTask,
  overlay,
} from '../../manager/orchestrator/world/objects.ts';

type Over = Parameters<typeof makeNode>[1];

const withLabels = (Labels: Record<string, string>) => ({ Description: { Engine: { Labels } } });
const shoald = { 'shoal.engine.id': 'e' };
const worker = (id: string, over?: Over) =>
  overlay(makeNode(id, withLabels({ ...shoald, 'shoal.boot.id': id })), over);
const manager = (
  id: string,
  Reachability: 'reachable' | 'unreachable' | 'unknown' = 'reachable',
  Leader = false,
) => worker(id, { ManagerStatus: { Reachability, Leader, Addr: '' } });
const drained = (node: ClusterNode) => ({ ...node, Spec: specForReboot(node) });
const [a, b, c] = [manager('a', 'reachable', true), manager('b'), manager('c')];

/** A cluster with the service web. Each task is written as `NODE STATE`, or as `pending` if no node can run it. */
function scene(
  nodes: ClusterNode[],
  tasks: string[],
  spec: Parameters<typeof makeSpec>[0] = {},
  DesiredTasks = 2,
): Scene {
  const service = makeService('web', makeSpec({ Name: 'web', ...spec }));
  const RunningTasks = tasks.filter((task) => task.endsWith('running')).length;
  return {
    node: nodes[0]!,
    nodes,
    services: [{ ...service, ServiceStatus: { RunningTasks, DesiredTasks, CompletedTasks: 0 } }],
    tasks: tasks.map((text) => {
      const [NodeID, State] = text.split(' ') as [ClusterNode['ID'], TaskState?];
      const over = State
        ? { NodeID, Status: { State } }
        : { Status: { State: 'pending', Err: 'no node' } as const };
      return {
        ...makeTask('t', 'web', { DesiredState: 'running', ...over }),
        Spec: service.Spec.TaskTemplate,
      };
    }),
  };
}

describe('the plan of a reboot', () => {
  const refusals: [string, ClusterNode[], RegExp | undefined, force?: true][] = [
    ['one of three managers', [a, b, c], undefined],
    ['a worker of a single manager', [worker('w'), a], undefined],
    ['a manager without a vote', [manager('l', 'unknown'), a], undefined],
    [
      'one of five managers while another is away',
      [a, b, c, manager('d'), manager('e', 'unreachable')],
      undefined,
    ],
    ['the only manager with --force', [a], undefined, true],
    ['the only manager', [a], /no quorum.*three managers, or add --force/],
    ['one of two managers', [a, b], /no quorum.*three managers/],
    ['a manager while the third has no vote', [a, b, manager('c', 'unknown')], /no quorum/],
    ['a manager while another is away', [a, b, manager('c', 'unreachable')], /Bring back manager c/],
    ['a manager while another is drained for its reboot', [a, b, drained(c)], /Wait for the reboot of c/],
    ['a node that is down', [worker('w', { Status: { State: 'down' } }), a], /it is down/, true],
    ['a stock engine', [makeNode('w'), a], /Docker Engine/, true],
    [
      'a daemon that systemd does not run',
      [makeNode('w', withLabels(shoald)), a],
      /not a systemd service/,
      true,
    ],
  ];
  for (const [title, nodes, expected, force = false] of refusals) {
    it(`${expected ? 'refuses' : 'accepts'} ${title}`, () => {
      assert.match(rebootRefusal(nodes[0]!, nodes, force) ?? '', expected ?? /^$/);
    });
  }

  it('takes only the root process that the system’s systemd has started for a service of the host', () => {
    const service = { pid: 7, ppid: 1, env: { SYSTEMD_EXEC_PID: '7' }, getuid: () => 0 };
    assert.ok(isSystemService(service));
    for (const other of [{ env: {} }, { pid: 8 }, { ppid: 2 }, { getuid: () => 1000 }])
      assert.ok(!isSystemService({ ...service, ...other }));
  });

  it('orders workers, managers, the leader, and then the client’s own host', () => {
    const order = (own?: string) =>
      rebootOrder([a, c, b, worker('w10'), worker('w9')], own).map(({ ID }) => ID);
    assert.deepEqual(order(), ['w9', 'w10', 'b', 'c', 'a']);
    assert.deepEqual(order('w9'), ['w10', 'b', 'c', 'a', 'w9']);
  });

  it('restores each availability, also when an interrupted reboot is repeated', () => {
    for (const Availability of ['active', 'pause', 'drain'] as const) {
      const node = worker('w', { Spec: { Availability, Labels: { disk: 'ssd' } } });
      assert.deepEqual(specAfterReboot(drained(drained(node)).Spec), node.Spec);
    }
  });

  const once = { TaskTemplate: { RestartPolicy: { Condition: 'none' } } } as const;
  const pinned = { TaskTemplate: { Placement: { Constraints: ['node.hostname==a'] } } };
  const both = ['a running', 'b running'];
  const paused = overlay(a, { Spec: { Availability: 'pause' } });
  const warned: [string, Scene, RegExp, bound?: string][] = [
    ['nothing for a service that can move', scene([a, b, c], both), /^$/],
    ['nothing for a service on other nodes', scene([a, b, c], ['b running'], once), /^$/],
    ['no second time about a volume', scene([a, b, c], both, pinned), /^$/, 'web'],
    ['about a constraint', scene([a, b, c], both, pinned), /web does not run while a reboots/],
    ['about a missing restart policy', scene([a, b, c], both, once), /web stops on a and stays stopped/],
    ['about missing replicas', scene([a, b, c], ['a running']), /only 1 of 2/],
    ['about the quorum', scene([a, b], both), /no quorum while a reboots/],
    ['about a paused node', scene([paused, b, c], both), /a keeps the availability pause/],
  ];
  for (const [title, now, expected, bound = ''] of warned)
    it(`warns ${title}`, () => assert.match(warnings(now, new Set([bound]), false).join('\n'), expected));

  it('warns that a manager will be locked', () => {
    assert.match(warnings(scene([a, b, c], []), new Set(), true).join(), /"shoal swarm unlock" on a/);
    assert.deepEqual(warnings(scene([worker('w'), a], []), new Set(), true), []);
  });

  const before = scene([a], both);
  const moves: [string, string[], string[]][] = [
    ['waits for a task that has not left', [...both, 'c starting'], ['web: 1 left']],
    [
      'waits for a replacement that is not healthy',
      ['a shutdown', 'b running', 'c starting'],
      ['web: 1 of 2 running'],
    ],
    [
      'waits for one replacement although another has no node',
      ['a running', 'c starting', 'pending'],
      ['web: 1 left; no node'],
    ],
    ['ends when the replacement runs', ['a shutdown', 'b running', 'c running'], []],
    ['ends when no node can run the replacement', [...both, 'pending'], []],
  ];
  for (const [title, tasks, expected] of moves)
    it(`the drain ${title}`, () =>
      assert.deepEqual(awaitedMoves(before, scene([drained(a)], tasks)), expected));

  it('counts a node as back only after another boot, once its manager and its engine answer', () => {
    const booted = overlay(a, withLabels({ 'shoal.boot.id': 'next' }));
    const notBack = [
      a,
      drained(booted),
      overlay(booted, { Status: { State: 'down' } }),
      overlay(booted, { ManagerStatus: { Reachability: 'unreachable' } }),
      overlay(booted, withLabels({ 'shoal.engine.unavailable': 'no socket' })),
    ];
    for (const node of notBack) assert.equal(awaitedReturn(before, scene([node], [])).length, 1);
    assert.deepEqual(awaitedReturn(before, scene([booted], [])), []);
  });

  it('waits after the reboot until a second copy has caught up', () => {
    const primary = { NodeID: 'b', Node: 'b', Role: 'primary', State: 'current' } as const;
    const awaitedWith = (State: 'current' | 'catching-up') =>
      awaitedCopies([
        {
          ID: 'v',
          Name: 'db',
          NodeID: 'b',
          Mirrors: [primary, { NodeID: 'a', Node: 'a', Role: 'secondary', State }],
        },
      ]);
    assert.deepEqual(awaitedWith('catching-up'), ['volume db: b, a (catching up)']);
    assert.deepEqual(awaitedWith('current'), []);
    assert.deepEqual(awaitedCopies([{ ID: 'v', Name: 'db', NodeID: 'b' }]), []);
  });

  it('waits after the reboot only for the tasks that ran before and can run again', () => {
    const waiting = ['b running', 'pending'];
    assert.deepEqual(awaitedServices(before, scene([a], waiting)), ['web: 1 of 2 running; no node']);
    assert.deepEqual(awaitedServices(before, scene([paused], waiting)), []);
    assert.deepEqual(awaitedServices(scene([a], ['a running']), scene([a], waiting)), []);
    assert.deepEqual(awaitedServices(scene([a], both, once), scene([a], ['b running'])), []);
    assert.deepEqual(awaitedServices(before, scene([a], ['b running'], {}, 1)), []);
  });
});
