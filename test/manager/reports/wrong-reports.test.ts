/** A worker sends each field of the .proto files in wrong forms, with long values and with another node's ids, to a real manager's port. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type Client, type ClientDuplexStream, type ServiceError, status } from '@grpc/grpc-js';
import {
  bridgeName,
  type DesiredDataPlane,
  emptyDataPlane,
  withUpdate,
} from '../../../agent/network/desired-state.ts';
import { rulesetCommands } from '../../../agent/network/nftables/nft-syntax.ts';
import { buildRuleset } from '../../../agent/network/nftables/ruleset.ts';
import { linkCommands, planLinks } from '../../../agent/network/overlay/vxlan-links.ts';
import { formatTunnelConfig, planTunnels } from '../../../agent/network/overlay/wireguard.ts';
import type { Change } from '../../../manager/model/change.ts';
import { volumeNamed } from '../../../manager/model/volumes/claims.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { daemonVersionLabel, encryptionLabel } from '../../../proto/objects/node-labels.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { agentCapabilities, capabilitiesLabel } from '../../../proto/options/agent-capabilities.ts';
import type { RpcChannel } from '../../../proto/rpc/grpc.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { waitFor } from '../../agent/wait.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { overlayLabels } from '../dispatcher/endpoint-objects.ts';
import { boundMs, ManagersOnPorts } from '../managers-on-ports.ts';
import { makeNetwork, makeRevision, makeService, makeSpec } from '../orchestrator/world/objects.ts';
import { mount } from '../volumes/volume-world.ts';
import { buildRequest, type Leaf, type Method, methods } from './proto-fields.ts';
import { injection, managersOnly } from './wrong-values.ts';

const seed = Number(process.env.SHOAL_SEED ?? 1);
const rounds = 40;
const heartbeatMs = 300;
const key = Buffer.alloc(32, 1).toString('base64');
const labels = {
  ...overlayLabels,
  [encryptionLabel]: 'wireguard',
  [capabilitiesLabel]: agentCapabilities.join(','),
  [daemonVersionLabel]: packageVersion(),
};

/** The parts of an agent that keep its node ready. */
class Worker {
  sessionId = '';
  readonly id: NodeId;
  readonly channel: RpcChannel;
  readonly #heartbeats: NodeJS.Timeout;

  constructor(id: NodeId, channel: RpcChannel) {
    this.id = id;
    this.channel = channel;
    const beat = () =>
      channel.call('Dispatcher', 'Heartbeat', { session_id: this.sessionId }).catch(() => {});
    this.#heartbeats = setInterval(beat, heartbeatMs);
  }

  async openSession(): Promise<void> {
    const description = { hostname: this.id, platform: { os: 'linux' }, engine: { labels } };
    const session = this.channel.client('Dispatcher').Session({ description });
    const [message] = await once(
      session.on('error', () => {}),
      'data',
    );
    this.sessionId = message.session_id;
  }

  /** Sends the request as the only message of a call. Resolves with the status once the manager has answered or ended the call. */
  send(method: Method, request: object): Promise<status> {
    const client = this.channel.client('Health') as unknown as Client;
    // The manager doesn't end a command's stream that names no command.
    const options = { deadline: Date.now() + (method.name === 'Exec/Carry' ? 50 : boundMs) };
    const call = client.makeBidiStreamRequest(
      method.path,
      method.requestSerialize,
      method.responseDeserialize,
      options,
    );
    return new Promise((resolve) => {
      call.on('error', ({ code }: ServiceError) => resolve(code));
      call.on('status', ({ code }) => resolve(code));
      call.once('metadata', () => method.responseStream && !method.requestStream && resolve(status.OK));
      call.resume().end(request);
    });
  }

  stop(): void {
    clearInterval(this.#heartbeats);
  }
}

function serviceOn(
  nodeId: string,
  name: string,
  over: Partial<ServiceSpec['TaskTemplate']['ContainerSpec']>,
): Change[] {
  const spec = makeSpec({
    Name: name,
    TaskTemplate: {
      ContainerSpec: over,
      Networks: [{ Target: 'plain' }, { Target: 'secret' }],
      Placement: { Constraints: [`node.id==${nodeId}`] },
    },
  });
  return [
    { op: 'create', kind: 'revision', object: makeRevision(name, 1, spec) },
    { op: 'create', kind: 'service', object: makeService(name, spec) },
  ];
}

function kernelCommands(desired: DesiredDataPlane, nodeId: string): string[] {
  const keys = [{ slot: 0, key }] as const;
  const linksOn = (bridges: string[]) => planLinks(desired, new Set(bridges), { local: '', keys });
  const { ip, bridge } = linkCommands(linksOn([]), linksOn(desired.networks.map(bridgeName)));
  const tunnels = [...planTunnels(desired, keys).values()].map((tunnel) => formatTunnelConfig(tunnel, key));
  return [...rulesetCommands(new Map(), buildRuleset(desired, { nodeId })), ...ip, ...bridge, ...tunnels];
}

describe(`a worker that sends wrong reports, with SHOAL_SEED=${seed}`, function () {
  this.timeout(120_000);
  let managers: ManagersOnPorts;
  let honest: Worker;
  let liar: Worker;
  /** What the honest node would give to the kernel, and what the managers have recommended to users. */
  const commands = new Set<string>();
  const manager = () => managers.leader().manager;
  const tasksOn = ({ id }: Worker) => manager().store.find('task', 'node', id);
  const volume = () => volumeNamed(manager().store, 'data')!;

  async function newWorker(name: string): Promise<Worker> {
    const { nodeId, identity } = await managers.node('worker', name);
    const worker = new Worker(nodeId, managers.channel(managers.seats[0]!.address, identity));
    await worker.openSession();
    return worker;
  }

  function watchEndpoints(): void {
    let desired = emptyDataPlane;
    const stream: ClientDuplexStream<object, object> = honest.channel.client('Endpoints').Watch();
    stream.on('error', () => {}).write({ wireguard_public_key: `0:${key}` });
    stream.on('data', (update) => {
      desired = withUpdate(desired, update);
      for (const command of kernelCommands(desired, honest.id)) commands.add(command);
    });
  }

  before(async () => {
    managers = await ManagersOnPorts.form(1);
    [honest, liar] = [await newWorker('honest'), await newWorker('liar')];
    const encrypted = { DriverConfiguration: { Name: 'overlay', Options: { encrypted: '' } } };
    await manager().propose([
      { op: 'create', kind: 'network', object: makeNetwork('plain', { Attachable: true }) },
      { op: 'create', kind: 'network', object: makeNetwork('secret', encrypted) },
    ]);
    await manager().propose([
      ...serviceOn(honest.id, 'db', { Mounts: [mount('data')] }),
      ...serviceOn(liar.id, 'web', {}),
    ]);
    await waitFor(
      () => [honest, liar].every((one) => tasksOn(one).length > 0),
      boundMs,
      'both nodes have tasks',
    );
    const updates = [{ task_id: tasksOn(honest)[0]!.ID, status: { state: 'RUNNING' as const } }];
    await honest.channel.call('Dispatcher', 'UpdateTaskStatus', { session_id: honest.sessionId, updates });
    const volumes = [{ name: 'data', marker_id: volume().ID, marker_generation: 1 }];
    honest.channel
      .client('Volumes')
      .Watch()
      .on('error', () => {})
      .write({ inventory: { volumes } });
    await waitFor(() => volume().Seen === 'marker', boundMs, 'the volume has its marker');
    watchEndpoints();
  });

  after(async () => {
    for (const worker of [honest, liar]) worker?.stop();
    await managers?.close();
  });

  it('is refused by each method for managers', async () => {
    for (const method of methods.filter(({ name }) => managersOnly.test(name)))
      assert.equal(status[await liar.send(method, {})], 'PERMISSION_DENIED', method.name);
  });

  it('changes nothing of another node, fails no manager, and gets its text into no command', async () => {
    const random = seededRandom(seed);
    const pick = <Value>(values: readonly Value[]) => values[random.integer(values.length)];
    const ownState = () =>
      structuredClone([manager().store.get('node', honest.id), tasksOn(honest), volume()]);
    const before = ownState();
    const foreignIds = [honest.id, tasksOn(honest)[0]!.ID, volume().ID, 'data', 'db', 'plain', 'secret'];
    const wrongValues = (): Record<Leaf['type'], unknown[]> => ({
      string: [
        injection,
        JSON.stringify(injection),
        'a'.repeat(70_000),
        '{}',
        'null',
        '__proto__',
        pick(foreignIds),
      ],
      bytes: [Buffer.from(injection), Buffer.alloc(70_000)],
      bool: [true, false],
      enum: [0, 1, 99],
      number: [0, 1, -1, 2 ** 32 - 1, Number.NaN],
    });
    /** With these values, the manager reads the rest of a message too. */
    const fittingValues = (): [RegExp, unknown][] => [
      [/^(?!Dispatcher\/Session).*session_id$/, liar.sessionId],
      [/\.task_id$/, pick([...tasksOn(liar), ...tasksOn(honest)])!.ID],
      [/\.volumes\.name$/, 'data'],
      [/\.marker_id$/, volume().ID],
      [/\.labels\.key$/, pick(['shoal.data-path.address', ...Object.keys(labels)])],
      [/\.(is|problems|attachments)_known$/, true],
    ];
    const stopWatching = manager().store.onCommit(() => {
      for (const { Advice } of manager().problems.list())
        for (const { Command = '', Host = '' } of Advice) commands.add(`${Host} ${Command}`);
    });

    const failures = new Set<string>();
    for (let round = 0; round < rounds; round += 1) {
      await liar.openSession();
      // A wrong session replaces the right one, so it comes last.
      const order = methods.filter(({ name }) => !managersOnly.test(name));
      order.sort((a, b) => Number(a.name === 'Dispatcher/Session') - Number(b.name === 'Dispatcher/Session'));
      for (const method of order) {
        const request = buildRequest(method, ({ path, type }) => {
          const fitting = fittingValues().find(([pattern]) => pattern.test(path));
          if (fitting && random.float() < 0.8) return fitting[1];
          // The first rounds give all fields the same kind of value, so that each field gets each kind.
          const values = wrongValues()[type];
          return round < values.length ? values[round] : pick([...values, undefined]);
        });
        const code = await liar.send(method, request);
        if (code === status.INTERNAL || code === status.UNKNOWN) failures.add(method.name);
      }
    }
    stopWatching();

    assert.deepEqual([...failures, ...managers.failures], []);
    assert.deepEqual(ownState(), before);
    assert.ok(
      [...commands].some((command) => command.startsWith('fdb append')),
      'the nodes were peers',
    );
    assert.deepEqual(
      [...commands].filter((command) => /\binjected\b|a{300}/.test(command)),
      [],
    );
  });

  it('has a problem until its next session', async () => {
    const isListed = () =>
      manager()
        .problems.list()
        .some(({ Object: { ID }, Cause }) => ID === liar.id && /in a wrong form/.test(Cause));
    await liar.openSession();
    await waitFor(() => !isListed(), boundMs, 'no problem is listed');
    await liar.channel.call('Dispatcher', 'Heartbeat', { session_id: injection }).catch(() => {});
    await waitFor(isListed, boundMs, 'the problem is listed');
  });
});
