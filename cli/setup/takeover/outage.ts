/** The steps of a takeover during which no task runs. In: the paused Swarm and the plan. Out: a Shoal cluster that has imported it. */
import type { NetworkResource } from '../../../proto/api/docker.ts';
import type { ImportBody, ImportSummary } from '../../../proto/api/stacks.ts';
import type { NetworkSpec, ServiceSpec } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { joinHostPort } from '../../../proto/syntax/host-port.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { print } from '../../output/output.ts';
import { encryptIfPossible } from '../encryption.ts';
import { clusterPort } from '../facts.ts';
import { together } from '../fleet.ts';
import { detached, takeoverCommand } from '../programs/programs.ts';
import { joinAll, type Run, switchSockets } from '../setup.ts';
import { gatewayBridgeOf } from './changes.ts';
import { ContainerMoves, settingsArguments } from './container-moves.ts';
import { saveNext, setAvailability, survey, untilStopped } from './engines.ts';
import { keepImages } from './local-images.ts';
import type { Inspection } from './losses.ts';
import { clusterSettings, overlapsAny, type TakeoverPlan } from './plan.ts';
import type { EngineHost, TakeoverRecord } from './record.ts';
import { attachableNames, byHost, containersOn, settingsUnderShoal } from './standalone.ts';

/** Stops the tasks, and the standalone containers on the Swarm's networks. Returns the record with all that an undo needs. */
export async function stopSwarm(
  { fleet }: Run,
  manager: string,
  { swarm, hosts }: Inspection,
  planned: TakeoverRecord,
): Promise<TakeoverRecord> {
  const networks = attachableNames(swarm.networks);
  const bridges = hosts.map((host) => [host.hostname, gatewayBridgeOf(host)]);
  // While a container runs, the address that the Swarm has assigned looks like one that the user has chosen.
  const running = byHost(hosts, (host) =>
    containersOn(host, networks).map((one) => ({ ...one, endpoints: {} })),
  );
  const record = await saveNext(fleet, hosts, {
    ...planned,
    networks,
    containers: running,
    gatewayBridges: Object.fromEntries(bridges),
  });
  // Leaving alone would kill the tasks without their grace periods.
  await fleet.step(manager, 'stopping the Swarm’s tasks', async ({ engine }) => {
    await setAvailability(engine, () => 'drain');
    await untilStopped(fleet, hosts, manager);
  });
  if (Object.values(running).flat().length === 0) return record;
  const moves = new ContainerMoves(fleet, hosts, running);
  await moves.stop();
  const containers = byHost((await survey(fleet)).hosts, (host) =>
    containersOn(host, networks).map((one) => ({
      ...one,
      isRunning: moves.on(host).some(({ id, isRunning }) => id === one.id && isRunning),
    })),
  );
  return saveNext(fleet, hosts, { ...record, containers });
}

export async function switchOver(
  run: Run,
  manager: string,
  { swarm, hosts }: Inspection,
  plan: TakeoverPlan,
  record: TakeoverRecord,
  UnlockKey: string | undefined,
): Promise<void> {
  const { fleet, release } = run;
  await together(
    hosts.map(({ name, engineRoot }) =>
      fleet.step(name, 'leaving the Swarm', (remote) =>
        remote.run(detached(takeoverCommand('leave', engineRoot))),
      ),
    ),
  );
  await switchSockets(fleet, plan.socket);
  const [first, ...others] = plan.setup.joins;
  await fleet.step(first!.host, 'creating the cluster', async (remote) => {
    const { NodeID, ...settings } = first!.settings!;
    const AdvertiseAddr = joinHostPort(first!.address!, clusterPort);
    await remote.api.post('/swarm/init', {
      ...clusterSettings(swarm, NodeID),
      ...settings,
      AdvertiseAddr,
      UnlockKey,
    });
    await fleet.untilReady(remote, remote, release.version);
  });
  await joinAll(run, first!.host, others);
  const { api } = fleet.host(first!.host);
  if (plan.encryption.turnsOn)
    await fleet.step(first!.host, 'turning encryption on', () => encryptIfPossible(api, run.clock));
  const references = await keepImages(
    fleet,
    manager,
    plan.images.filter(({ replaces }) => replaces),
  );
  const body = withImages(await avoidingIngress(api, plan.body), references);
  // The networks come first, so that the containers get their chosen addresses before any task can.
  const networks = { ...body, Configs: [], Secrets: [], Services: [], NodeLabels: {}, Tasks: [] };
  await fleet.step(first!.host, 'creating the networks', () => importAll(api, networks));
  await reconnect(run, hosts, record, first!.host);
  await fleet.step(first!.host, 'importing', () => importAll(api, body));
}

/** The engine sets a container's name servers only at its creation, and reads them from its files only when it starts. */
async function reconnect(
  run: Run,
  hosts: readonly EngineHost[],
  record: TakeoverRecord,
  manager: string,
): Promise<void> {
  const { fleet, release } = run;
  const moves = new ContainerMoves(fleet, hosts, record.containers);
  if (hosts.every((host) => moves.on(host).length === 0)) return;
  await moves.connect('api');
  const concerned = (await survey(fleet)).hosts.filter((host) => moves.on(host).length > 0);
  await together(
    concerned.map((host) =>
      fleet.step(host.name, 'restarting Docker', async (remote) => {
        const changed = moves.on(host).map((one) => settingsUnderShoal(one, host));
        await remote.run(
          detached(takeoverCommand('settings', host.engineRoot, ...settingsArguments(changed))),
        );
        await fleet.untilReady(remote, fleet.host(manager), release.version);
      }),
    ),
  );
}

async function importAll(api: ApiClient, body: ImportBody): Promise<void> {
  const { refused } = await api.post<ImportSummary>('/swarm/import', { ...body, DryRun: true });
  if (refused.length > 0)
    throw new ShoalError(
      'invalid-argument',
      refused.map(({ kind, name, reason }) => `${kind} ${name}: ${reason}`).join('\n'),
    );
  await api.post('/swarm/import', { ...body, DryRun: false });
}

/** The new ingress network may have taken the subnet of a network, which then gets another. */
async function avoidingIngress(api: ApiClient, body: ImportBody): Promise<ImportBody> {
  const subnets = (await api.get<NetworkResource[]>('/networks'))
    .filter(({ Ingress }) => Ingress)
    .flatMap(({ IPAM }) => IPAM?.Config ?? [])
    .flatMap(({ Subnet }) => Subnet ?? []);
  const Networks = (body.Networks as NetworkSpec[]).map(({ IPAMOptions, ...network }) => {
    if (!overlapsAny(IPAMOptions?.Configs, subnets)) return { ...network, IPAMOptions };
    print(`Note: network ${network.Name} gets a new subnet, because the network ingress has its present one`);
    return network;
  });
  return { ...body, Networks };
}

function withImages(body: ImportBody, references: ReadonlyMap<string, string>): ImportBody {
  const Services = (body.Services as ServiceSpec[]).map((spec) => {
    const { TaskTemplate } = spec;
    const Image = references.get(TaskTemplate.ContainerSpec?.Image ?? '');
    if (Image === undefined) return spec;
    return {
      ...spec,
      TaskTemplate: { ...TaskTemplate, ContainerSpec: { ...TaskTemplate.ContainerSpec, Image } },
    };
  });
  return { ...body, Services };
}
