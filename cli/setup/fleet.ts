/** The hosts of one run of `shoal setup`: logs in to them, gathers their facts, and runs the steps that setups and upgrades share. */

import { createHash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { retryOnConflict } from '../../proto/api/conflict-retry.ts';
import type { Info, ListedNode, SwarmInfo } from '../../proto/api/docker.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { encryptLabel, encryptsTraffic } from '../../proto/options/cluster-settings.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay, poll, within } from '../../proto/runtime/runtime.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { binarySize } from '../../proto/syntax/quantity.ts';
import { plainShoal, shoal } from '../../proto/syntax/recommended-commands.ts';
import { counted } from '../../proto/syntax/wording.ts';
import type { ApiClient } from '../client/api-client.ts';
import { throwAll } from '../client/command-context.ts';
import { lendingTerminal } from '../client/waiting-line.ts';
import { type Finding, findingText, needsAttention } from '../diagnosis/finding.ts';
import { print } from '../output/output.ts';
import { canProbe, type Probe, probesOf } from './addresses.ts';
import {
  type ClusterFacts,
  defaultDataPathPort,
  type Facts,
  type HostFacts,
  isHealthy,
  limitsLogins,
  parseFacts,
  versionOf,
} from './facts.ts';
import { type Installation, installationFault, type Release, skippedNote } from './host-faults.ts';
import {
  detached,
  factsCommand,
  installCommand,
  listenCommand,
  probeCommand,
  shell,
  uploadCommand,
} from './programs/programs.ts';
import type { Questions } from './questions.ts';
import { loginLimitMs, moreSessions, type RemoteHost } from './remote-host.ts';

const answerTimeoutMs = 30_000;
const settleMs = 20_000;
const readyTimeoutMs = 120_000;
const pollMs = 300;
const progressMs = 10_000;
const uploadPieceBytes = 256 * 1024;
const passwordAttempts = 3;
const doctorAttempts = 3;
const doctorPauseMs = 3_000;

type Examine = (manager: RemoteHost) => Promise<{ findings: readonly Finding[]; scope: string }>;

export class Fleet {
  readonly #hosts: readonly RemoteHost[];
  readonly #clock: Clock;
  readonly #examine: Examine;
  /** The hosts that can't be examined, with the reasons. */
  readonly #failed = new Map<RemoteHost, string>();

  constructor(hosts: readonly RemoteHost[], clock: Clock, examine: Examine) {
    this.#examine = examine;
    this.#hosts = hosts;
    this.#clock = clock;
  }

  get urls(): string[] {
    return this.#hosts.map(({ url }) => url);
  }

  host(name: string): RemoteHost {
    return this.#hosts.find((host) => host.name === name)!;
  }

  /** Logs in to one host at a time, so that the questions of ssh and sudo don't mix. */
  async connect(questions: Questions, readsPassword: boolean): Promise<void> {
    let password = readsPassword ? await questions.secret('Password for sudo: ') : '';
    let mayAsk = questions.hasTerminal;
    for (const host of this.#hosts) {
      print(`${host.name}: connecting`);
      try {
        const access = await lendingTerminal('', () => host.connect(this.#clock));
        if (access === 'none') throw new Error('it has no sudo: log in as root');
        let refusal = access === 'sudo' ? await host.trySudo() : undefined;
        if (refusal?.includes('have a tty'))
          throw new Error(
            `${refusal}\nSetup runs sudo without a terminal: remove "Defaults requiretty" with visudo, or log in as root.`,
          );
        if (refusal !== undefined && password) refusal = await host.trySudo(password);
        for (let asked = 0; refusal !== undefined && mayAsk && asked < passwordAttempts; asked++) {
          password = await questions.secret(
            `${asked > 0 ? 'sudo refused that. ' : ''}Password for sudo on ${host.name}: `,
          );
          mayAsk = password !== '';
          if (password) refusal = await host.trySudo(password);
        }
        if (refusal === undefined) continue;
        throw new Error(
          password
            ? `sudo refused the password or the user: ${refusal}`
            : readsPassword
              ? 'sudo needs a password, and the first line of standard input is empty'
              : `sudo needs a password: enter it in a terminal, or pass it with --sudo-password-stdin\n${refusal}`,
        );
      } catch (error) {
        this.#failed.set(host, messageOf(error));
      }
    }
  }

  /** Throws one error with the faults of the logins and `faults`, if there are any. */
  refuse(faults: readonly string[], outcome = 'nothing was changed'): void {
    const all = [...[...this.#failed].map(([{ name }, reason]) => `${name}: ${reason}`), ...faults];
    if (all.length === 0) return;
    const lines = all.map((fault) => `  ${fault.replace(/\r?\n(?! )/g, '\n    ')}`);
    throw new ShoalError(
      'failed-precondition',
      [`${counted(all.length, 'fault')}; ${outcome}:`, ...lines].join('\n'),
    );
  }

  async survey(): Promise<Facts> {
    const examined = await Promise.all(
      this.#hosts
        .filter((host) => !this.#failed.has(host))
        .map((host) => this.#factsOf(host).catch((error) => void this.#failed.set(host, messageOf(error)))),
    );
    const hosts = examined.filter((host) => host !== undefined);
    const manager = hosts.find(({ swarm }) => swarm?.Cluster);
    return { hosts, cluster: manager && (await this.#clusterOf(manager.name, hosts)) };
  }

  async #factsOf(host: RemoteHost): Promise<HostFacts> {
    const known = { name: host.name, sshAddress: await host.address() };
    const facts = parseFacts(await host.run(factsCommand()), known, this.#clock.now());
    // This can't wait for the plan, because the test connections would already run into the limit.
    if (facts.has.includes('one-session') && limitsLogins(facts))
      throw new Error(`its ufw limits logins, and its ${moreSessions}`);
    if (facts.has.includes('running-step')) {
      print(`${host.name}: waiting for a step of an earlier run`);
      await this.#showProgress(host, host.run(detached(shell('wait', 'true'))));
      return this.#factsOf(host);
    }
    if (!facts.shoal?.isComplete) return facts;
    const ask = () =>
      host.api.getWithin<Info>(answerTimeoutMs, '/info', {}).then(
        ({ Swarm }) => Swarm,
        (error) => {
          // The daemon answers, but its release is too old.
          if (isShoalError(error, 'not-supported')) throw error;
          return undefined;
        },
      );
    // An earlier run may have begun a join, or restarted a manager.
    const isSettled = (swarm: SwarmInfo | undefined) =>
      swarm?.LocalNodeState !== 'pending' && !(swarm?.ControlAvailable && swarm.Error);
    return { ...facts, swarm: await this.#poll(settleMs, ask, isSettled) };
  }

  async #clusterOf(manager: string, hosts: readonly HostFacts[]): Promise<ClusterFacts> {
    const { api } = this.host(manager);
    const cluster = await api.get<Cluster>('/swarm');
    const isSettled = (node: ListedNode) =>
      isHealthy(node) || !hosts.some(({ swarm }) => swarm?.NodeID === node.ID);
    return {
      id: cluster.ID,
      manager,
      nodes: await this.#poll(
        settleMs,
        () => api.get<ListedNode[]>('/nodes'),
        (all) => all.every(isSettled),
      ),
      isEncrypted: encryptsTraffic(cluster),
      hasDeclinedEncryption: cluster.Spec.Labels[encryptLabel] === 'false',
      hasAutolock: cluster.Spec.EncryptionConfig.AutoLockManagers === true,
      dataPathPort: cluster.DataPathPort || defaultDataPathPort,
    };
  }

  /** Returns the test connections that succeed. Each host answers with its name, because private addresses are not unique. */
  async probe(facts: Facts, wanted = probesOf(facts)): Promise<Probe[]> {
    const targetOf = ({ to }: Probe) => facts.hosts.filter(({ name }) => name === to);
    const probes = wanted.filter((probe) => canProbe(facts, targetOf(probe)));
    const listeners = new Set(probes.filter(({ isManager }) => !isManager).map(({ to }) => to));
    const failureOn = (name: string) => (cause: unknown) => {
      throw new ShoalError('unavailable', `${name}: testing the connections failed: ${messageOf(cause)}`, {
        cause,
      });
    };
    const ends = await Promise.all(
      [...listeners].map((name) => this.host(name).hold(listenCommand(name)).catch(failureOn(name))),
    );
    const answered = await Promise.all(
      facts.hosts.map(async ({ name }) => {
        const own = probes.filter(({ from }) => from === name);
        if (own.length === 0) return [];
        const command = probeCommand(own.map((one) => (one.isManager ? one : { ...one, answer: one.to })));
        const lines = (await this.host(name).run(command).catch(failureOn(name))).split('\n');
        return own.filter((_, index) => lines.includes(`answered ${index}`));
      }),
    );
    await Promise.all(ends.map((end) => end()));
    return answered.flat();
  }

  /** Shows a step, and names the host and the step if it fails. */
  async step<T>(name: string, doing: string, work: (host: RemoteHost) => Promise<T>): Promise<T> {
    print(`${name}: ${doing}`);
    try {
      return await this.#showProgress(this.host(name), work(this.host(name)));
    } catch (cause) {
      const message = `${name}: ${doing} failed: ${messageOf(cause)}\nCorrect that, and run the same command again to continue.`;
      throw new ShoalError('unavailable', message, { cause });
    }
  }

  async #showProgress<T>(host: RemoteHost, work: Promise<T>): Promise<T> {
    const ended = Promise.allSettled([work]);
    for (let ms = progressMs; !(await within(this.#clock, progressMs, ended)); ms += progressMs)
      if (host.activity) print(`${host.name}: [${formatDurationMs(ms)}] ${host.activity}`);
    return work;
  }

  /** Installs packages, and checks that the host then has them and that its daemons run. */
  async install(host: RemoteHost, installation: Installation, release: Release): Promise<void> {
    await host.run(installCommand(installation));
    const facts = await this.#factsOf(host);
    const fault = installationFault(facts, installation, release);
    if (fault) throw new ShoalError('failed-precondition', fault);
    const note = skippedNote(facts, installation, release);
    if (note) print(`Note: ${note}`);
  }

  /** Sends each host the package for its architecture. */
  async upload(
    hosts: readonly HostFacts[],
    packageFor: (architecture: string) => Promise<string>,
  ): Promise<void> {
    for (const architecture of new Set(hosts.map((host) => host.architecture))) {
      const bytes = await readFile(await packageFor(architecture));
      const command = uploadCommand(createHash('sha256').update(bytes).digest('hex'));
      await together(
        hosts
          .filter((host) => host.architecture === architecture)
          .map(({ name }) =>
            this.step(name, 'sending the package', (host) =>
              host.run(command, { [Symbol.iterator]: () => piecesOf(bytes, host) }),
            ),
          ),
      );
    }
  }

  /** Waits until `manager` lists the host's node as Ready, as Reachable if it is a manager, and with `version`. */
  async untilReady(host: RemoteHost, manager: RemoteHost, version: string): Promise<void> {
    const lack = async () => {
      const { Swarm } = await host.api.getWithin<Info>(answerTimeoutMs, '/info', {});
      // A manager answers only once it has caught up with the leader.
      const { api } = Swarm.ControlAvailable ? host : manager;
      if (Swarm.Error || !Swarm.NodeID) return Swarm.Error || 'it is in no cluster';
      const node = await api.getWithin<ListedNode>(answerTimeoutMs, `/nodes/${Swarm.NodeID}`, {});
      if (!isHealthy(node)) return `it is not Ready or not Reachable; "${shoal} doctor" may say why`;
      return versionOf(node) === version
        ? undefined
        : `it runs Shoal ${versionOf(node)}; try "systemctl restart shoald"`;
    };
    await this.until(host, readyTimeoutMs, lack);
  }

  /** Waits until `lack` returns nothing, and shows its last answer or error meanwhile. */
  async until(host: RemoteHost, timeoutMs: number, lack: () => Promise<string | undefined>): Promise<void> {
    const reason = await this.#poll(
      timeoutMs,
      () => lack().catch(messageOf),
      (one) => {
        host.activity = one === undefined ? '' : `waiting, because ${one}`;
        return one === undefined;
      },
    );
    if (reason !== undefined) throw new ShoalError('timeout', reason);
  }

  /** Prints what `shoal doctor` finds, and returns whether all is well. */
  async doctor(manager: string, hasChanged: boolean): Promise<boolean> {
    print(`${manager}: running ${plainShoal} doctor`);
    for (let attempt = 1; ; attempt++) {
      const { findings, scope } = await this.#examine(this.host(manager));
      const isWell = !findings.some(needsAttention);
      // Nodes that have just started may still be setting up their networks.
      if (isWell || !hasChanged || attempt === doctorAttempts) {
        print(
          findings.map((one) => findingText(one, this.#clock.now())).join('\n') || `nothing found ${scope}`,
        );
        return isWell;
      }
      await delay(this.#clock, doctorPauseMs);
    }
  }

  /** Waits until `ufw limit` has forgotten this machine's logins. */
  awaitLoginLimit(name: string): Promise<void> {
    print(`${name}: waiting ${formatDurationMs(loginLimitMs)}, because its ufw limits logins`);
    return delay(this.#clock, loginLimitMs);
  }

  #poll<T>(timeoutMs: number, ask: () => Promise<T>, isDone: (result: T) => boolean): Promise<T> {
    return poll({ clock: this.#clock, everyMs: pollMs, timeoutMs }, ask, isDone);
  }
}

function* piecesOf(bytes: Uint8Array, host: RemoteHost): Iterator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += uploadPieceBytes) {
    host.activity = `sent ${binarySize(at)} of ${binarySize(bytes.length)}`;
    yield bytes.subarray(at, at + uploadPieceBytes);
  }
}

/** Lets all steps finish, and then throws their failures together. */
export async function together(steps: readonly Promise<unknown>[]): Promise<void> {
  const results = await Promise.allSettled(steps);
  throwAll(results.flatMap((result) => (result.status === 'rejected' ? result.reason : [])));
}

/** Changes the spec of the cluster, a node or a service, and returns the object as it was before. */
export function update<T extends { Spec: object; Version: { Index: number } }>(
  api: ApiClient,
  path: string,
  change: (spec: T['Spec']) => object,
): Promise<T> {
  return retryOnConflict(async () => {
    const before = await api.get<T>(path);
    await api.post(`${path}/update`, change(before.Spec), { version: String(before.Version.Index) });
    return before;
  });
}

export function printPlan(steps: readonly string[], notes: readonly string[], title = 'Plan:'): void {
  if (steps.length > 0) print([title, ...steps].join('\n  '));
  for (const note of notes) print(`Note: ${note}`);
}
