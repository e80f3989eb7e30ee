/**
 * Moves standalone containers between the networks of a Swarm and of Shoal. They keep their IDs, files and settings, and are stopped meanwhile.
 * In: the record's containers. Containers that have been removed since are skipped.
 */
import { ignoring, isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import { counted } from '../../../proto/syntax/wording.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { print } from '../../output/output.ts';
import { type Fleet, together } from '../fleet.ts';
import type { RemoteHost } from '../remote-host.ts';
import { inspectContainer } from './engines.ts';
import type { EngineHost, MovedContainer, StandaloneContainer } from './record.ts';
import type { FixedSettings, MovedContainers } from './standalone.ts';

type Work = (remote: RemoteHost, container: MovedContainer, now: StandaloneContainer) => Promise<unknown>;

export class ContainerMoves {
  readonly #fleet: Fleet;
  readonly #hosts: readonly EngineHost[];
  readonly #containers: MovedContainers;

  constructor(fleet: Fleet, hosts: readonly EngineHost[], containers: MovedContainers = {}) {
    this.#fleet = fleet;
    this.#hosts = hosts;
    this.#containers = containers;
  }

  on({ hostname }: EngineHost): readonly MovedContainer[] {
    return this.#containers[hostname] ?? [];
  }

  stop(): Promise<void> {
    return this.#forEach('stopping', async ({ engine }, { id }, now) => {
      if (now.isRunning) await engine.post(`/containers/${id}/stop`);
    });
  }

  disconnect(): Promise<void> {
    return this.#forEach('disconnecting', disconnect);
  }

  /** `to` is the host's client for the cluster that has the networks now. */
  connect(to: 'api' | 'engine'): Promise<void> {
    return this.#forEach('connecting', async (remote, container, now) => {
      await disconnect(remote, container, now);
      for (const network of Object.keys(container.endpoints)) await connect(remote[to], container, network);
    });
  }

  /** Starts the containers that ran before. One that doesn't start is only reported, because the rest of the cluster works without it. */
  start(which: 'stopped' | 'failed'): Promise<void> {
    const start: Work = async ({ engine, name: host }, { id, name, isRunning }, now) => {
      if (!isRunning || now.isRunning || (which === 'failed' && !now.hasFailed)) return;
      await engine.post(`/containers/${id}/start`).catch((error) => {
        print(`Note: ${host}: container ${name} does not start: ${messageOf(error)}`);
      });
    };
    return this.#forEach(which === 'stopped' ? 'starting' : 'checking', start);
  }

  #forEach(doing: string, work: Work): Promise<void> {
    const onHost = async (remote: RemoteHost, containers: readonly MovedContainer[]) => {
      for (const container of containers) {
        const now = await inspectContainer(remote.engine, container.id);
        if (now) await work(remote, container, now);
      }
    };
    return together(
      this.#hosts
        .filter((host) => this.on(host).length > 0)
        .map((host) =>
          this.#fleet.step(
            host.name,
            `${doing} ${counted(this.on(host).length, 'standalone container')}`,
            (remote) => onHost(remote, this.on(host)),
          ),
        ),
    );
  }
}

/** With `Force`, this also works when the network is gone. */
const disconnect: Work = async ({ engine }, { id, endpoints }, now) => {
  for (const network of Object.keys(endpoints).filter((name) => now.endpoints[name]))
    await engine
      .post(`/networks/${network}/disconnect`, { Container: id, Force: true })
      .catch(ignoring('not-found'));
};

async function connect(
  client: ApiClient,
  { id, name, endpoints }: MovedContainer,
  network: string,
): Promise<void> {
  const connectWith = (EndpointConfig: object) =>
    client.post(`/networks/${network}/connect`, { Container: id, EndpointConfig });
  const { IPAMConfig, ...settings } = endpoints[network]!;
  await connectWith({ IPAMConfig, ...settings }).catch((error) => {
    // The network may have got another subnet.
    if (!IPAMConfig?.IPv4Address || !isShoalError(error, 'invalid-argument')) throw error;
    print(`Note: container ${name} gets another address on network ${network}: ${messageOf(error)}`);
    return connectWith(settings);
  });
}

/** The arguments for `set_settings` in takeover.sh. */
export function settingsArguments(containers: readonly FixedSettings[]): string[] {
  return containers.flatMap(({ id, nameservers, firstNetwork = '' }) => [
    id,
    JSON.stringify(nameservers),
    firstNetwork,
  ]);
}
