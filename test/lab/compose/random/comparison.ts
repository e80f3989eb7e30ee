/** Plays sequences under `docker compose` on one host and under `shoal compose` on a cluster of two, and compares the two after every step. */
import { execFile } from 'node:child_process';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { messageOf } from '../../../../proto/runtime/errors.ts';
import { condaDockerFolder, dockerFolder, unpackedComposeFolder } from '../../../cli/compose/plugin.ts';
import { writeFiles } from '../../../cli/compose/project-folder.ts';
import { isInstalled } from '../../../conda-programs.ts';
import { type CommandResult, runWarm } from '../../../warm-client/warm-client.ts';
import { buildxProgram, workstationMissing } from '../../clients/workstation.ts';
import { formCluster } from '../../cluster.ts';
import { Lab, waitFor } from '../../lab.ts';
import { type Allowed, allowed } from './allowed.ts';
import { Engines } from './engines.ts';
import {
  type Difference,
  differencesOf,
  isSettled,
  type Observation,
  type Outcome,
  psFormat,
} from './outcome.ts';
import { Registries } from './registries.ts';
import {
  type Change,
  type Command,
  changed,
  filesOf,
  firstWorld,
  type Sequence,
  type Step,
  stepText,
  type World,
  wordsOf,
} from './sequence.ts';

export const composeFolders = { 2: unpackedComposeFolder, 5: condaDockerFolder } as const;
export type Version = keyof typeof composeFolders;

/** A command that takes longer counts as one that never ends. */
const commandLimitMs = 120_000;
/** How long Shoal may take to agree, once Compose's containers have settled. */
const agreementLimitMs = 60_000;

/** Returns why the comparison can't run on this machine; undefined when it can. */
export function comparisonMissing(): string | undefined {
  if (isInstalled('docker-compose', condaDockerFolder)) return workstationMissing();
  return 'it needs Compose 5: run deploy/conda-programs.sh';
}

export interface Failure {
  /** The sequence up to the failing step. */
  readonly sequence: Sequence;
  readonly differences: readonly Difference[];
  /** Both products' output in the failing step. */
  readonly output: string;
}

export interface Played {
  readonly failure?: Failure;
  /** The reasons of the allowed differences that occurred. */
  readonly reasons: readonly string[];
}

export class Comparison {
  readonly lab: Lab;
  readonly #registries: Registries;
  readonly #freePorts: number[] = [];
  #projects = 0;

  private constructor(lab: Lab) {
    this.lab = lab;
    this.#registries = new Registries(lab);
  }

  static async start(name: string): Promise<Comparison> {
    const lab = await Lab.up(3, name, { LAB_DOCKERD_FLAGS: '--insecure-registry 10.77.0.0/24' });
    const comparison = new Comparison(lab);
    const root = join('/var/lib', lab.name);
    for (const [version, folder] of Object.entries(composeFolders)) {
      const plugins = join(root, `docker-${version}/cli-plugins`);
      mkdirSync(plugins, { recursive: true });
      symlinkSync(join(folder, 'docker-compose'), join(plugins, 'docker-compose'));
      symlinkSync(buildxProgram, join(plugins, 'docker-buildx'));
    }
    // The hosts share this machine's disk, but the nodes must not see the client's files.
    const nodes = lab.hosts.slice(0, 2);
    mkdirSync(join(root, 'shoal'));
    for (const node of nodes) await node.exec('mount', '-t', 'tmpfs', 'client', join(root, 'shoal'));
    await Promise.all([formCluster({ hosts: nodes }, 1), comparison.#registries.start()]);
    return comparison;
  }

  /** Several sequences can be played at a time. */
  async play(
    sequence: Sequence,
    version: Version,
    print: (line: string) => void = () => {},
  ): Promise<Played> {
    this.#projects += 1;
    const port = this.#freePorts.pop() ?? 5000 + this.#projects;
    const project = `${sequence.name}${this.#projects}`;
    const run = new Run(
      { lab: this.lab, registries: this.#registries, port, project, version, print },
      sequence,
    );
    try {
      return await run.play();
    } finally {
      await run.end();
      this.#freePorts.push(port);
    }
  }
}

interface Setting {
  readonly lab: Lab;
  readonly registries: Registries;
  readonly port: number;
  readonly project: string;
  readonly version: Version;
  readonly print: (line: string) => void;
}

/** One project under one product. */
class Product {
  readonly engines: Engines;
  readonly #name: 'compose' | 'shoal';
  readonly #setting: Setting;
  readonly #root: string;
  #builds = false;

  constructor(name: 'compose' | 'shoal', setting: Setting) {
    const { lab, project } = setting;
    const hosts = name === 'shoal' ? lab.hosts.slice(0, 2) : [lab.host(3)];
    this.engines = new Engines(
      hosts.map(({ dockerSocket }) => dockerSocket),
      project,
    );
    this.#name = name;
    this.#setting = setting;
    this.#root = join('/var/lib', lab.name);
  }

  write(world: World): void {
    const { project, port } = this.#setting;
    const place = {
      project,
      repository: `registry:${port}/${project}`,
      followsFile: this.#name === 'compose',
    };
    writeFiles(join(this.#root, this.#name, project), filesOf(world, place));
    this.#builds = world.services.some(({ image }) => image === 'build');
  }

  /** Without `usesFiles`, the project is named by `-p`, and its files are not read. */
  call(words: readonly string[], usesFiles = true): Promise<CommandResult> {
    const { lab, project, version } = this.#setting;
    const config = join(this.#root, `docker-${version}`);
    const plugins = join(config, 'cli-plugins');
    const env = {
      // Reading a project through the docker CLI starts three times as many processes.
      PATH: this.#builds ? `${plugins}:${dockerFolder}` : plugins,
      DOCKER_CONFIG: config,
      DOCKER_HOST: `unix://${lab.host(this.#name === 'shoal' ? 2 : 3).dockerSocket}`,
      NO_COLOR: '1',
    };
    const options = { env, cwd: usesFiles ? join(this.#root, this.#name, project) : this.#root };
    const all = usesFiles ? words : ['-p', project, ...words];
    if (this.#name === 'shoal') {
      const args = ['-H', `unix://${lab.host(1).shoalSocket}`, 'compose', ...all];
      const call = (...more: string[]) => runWarm({ args: [...args, ...more], ...options }, commandLimitMs);
      if (all.includes('-v')) return call('--yes');
      // Unlike Compose, `up` stops for a variable that is no longer set. The user then agrees.
      return call().then((result) =>
        /had set, and that are not set now: WORD\./.test(result.stderr) ? call('--yes') : result,
      );
    }
    return new Promise((resolve) => {
      const limit = { timeout: commandLimitMs, killSignal: 'SIGKILL' } as const;
      const child = execFile(
        join(plugins, 'docker-compose'),
        all,
        { ...options, ...limit },
        (_, stdout, stderr) => resolve({ status: child.exitCode, stdout, stderr }),
      );
      child.stdin?.end();
    });
  }

  async perform(step: Step, mark: string): Promise<Pick<Observation, 'result' | 'endedAtMs'>> {
    const result = 'command' in step ? await this.call(wordsOf(step, mark)) : await this.#crash(step);
    return { result, endedAtMs: Date.now() };
  }

  async #crash(step: Change): Promise<CommandResult> {
    const victims = (await this.engines.containers()).filter(
      ({ service, state, loops }) => 'name' in step && service === step.name && state === 'running' && !loops,
    );
    for (const victim of victims) await this.engines.crash(victim);
    const exits = () => this.engines.events.filter(({ exitCode }) => exitCode === '3');
    await waitFor('the crash', commandLimitMs, () => exits().length >= victims.length);
    return { status: 0, stdout: '', stderr: '' };
  }

  async look(): Promise<Pick<Observation, 'containers' | 'events'>> {
    return { containers: await this.engines.containers(), events: [...this.engines.events] };
  }

  async reports(): Promise<NonNullable<Observation['reports']>> {
    const { stdout: ps } = await this.call(['ps', '-a', '--format', psFormat], false);
    return { ps, logs: (await this.call(['logs', '-t'], false)).stdout };
  }
}

/** After an allowed difference, the user corrects the project and deploys it. That must bring both products to the same state. */
const recovery: Command = {
  command: 'up',
  flags: ['-d', '--remove-orphans'],
  services: [],
  hasProfile: true,
};

/** The products may have started their containers a different number of times, which the containers' files show. */
const renewal: Command = { ...recovery, flags: ['-d', '--force-recreate'] };

const removal: Command = { ...recovery, command: 'down', flags: ['-v', '--remove-orphans'] };

class Run {
  readonly #setting: Setting;
  readonly #sequence: Sequence;
  readonly #compose: Product;
  readonly #shoal: Product;
  #world: World;

  constructor(setting: Setting, sequence: Sequence) {
    this.#setting = setting;
    this.#sequence = sequence;
    this.#compose = new Product('compose', setting);
    this.#shoal = new Product('shoal', setting);
    this.#world = firstWorld(sequence.services);
  }

  #both<T>(work: (product: Product) => Promise<T>): Promise<[T, T]> {
    return Promise.all([work(this.#compose), work(this.#shoal)]);
  }

  async play(): Promise<Played> {
    await this.#both(({ engines }) => engines.watch());
    await this.#enter(this.#world, true);
    const reasons: string[] = [];
    for (const [at, step] of this.#sequence.steps.entries()) {
      this.#setting.print(stepText(step));
      if ('change' in step) await this.#enter(changed(this.#world, step));
      if ('change' in step && step.change !== 'crash') continue;
      if (await this.#isExecInCrashLoop(step)) continue;
      let verdict = await this.#compare(step, `w${at}`);
      reasons.push(...verdict.rules.map(({ reason }) => reason));
      if (verdict.differences.length === 0 && verdict.rules.length > 0) {
        this.#setting.print(`(allowed: ${reasons.at(-1)}; repair) ${stepText(recovery)}`);
        await this.#enter(changed(this.#world, { change: 'repair' }));
        if (verdict.rules.some(({ needsDown }) => needsDown))
          await this.#both((product) => product.call(wordsOf(removal)));
        const repaired = await this.#compare(recovery, '');
        const recovered = repaired.differences.length > 0 ? repaired : await this.#compare(renewal, '');
        verdict = { ...recovered, output: `${verdict.output}\nAfter the repair:\n${recovered.output}` };
      }
      if (verdict.differences.length === 0) continue;
      const sequence = { ...this.#sequence, steps: this.#sequence.steps.slice(0, at + 1) };
      return { reasons, failure: { sequence, differences: verdict.differences, output: verdict.output } };
    }
    return { reasons };
  }

  /** Compose's result then depends on whether the container runs at that instant. */
  async #isExecInCrashLoop(step: Step): Promise<boolean> {
    if (!('command' in step) || step.command !== 'exec') return false;
    return (await this.#compose.engines.containers()).some(
      ({ service, state, loops }) =>
        loops && step.services.includes(service) && /^(running|restarting)$/.test(state),
    );
  }

  async #enter(world: World, isFirst = false): Promise<void> {
    const { registries, project, port } = this.#setting;
    for (const tag of ['latest', 'v1'] as const)
      if (isFirst || world.versions[tag] !== this.#world.versions[tag])
        await registries.publish(project, tag, `${tag}-${world.versions[tag]}`);
    await registries.setRunning(port, !world.isRegistryDown);
    for (const product of [this.#compose, this.#shoal]) product.write(world);
    this.#world = world;
  }

  /** Performs a step, and waits until the products agree or each difference is allowed. Returns the differences that remain. */
  async #compare(step: Step, mark: string) {
    const [composeEnd, shoalEnd] = await this.#both((product) => product.perform(step, mark));
    const output = Object.entries({ compose: composeEnd.result, shoal: shoalEnd.result })
      .map(
        ([name, { status, stdout, stderr }]) =>
          `--- ${name} (exit ${status})\n${stdout}${stderr.replace(/^ .*ing \n/gm, '')}`,
      )
      .join('');
    await waitFor("Compose's programs to settle", commandLimitMs, async () =>
      isSettled(await this.#compose.engines.containers()),
    );
    let verdict: ReturnType<typeof judge> | undefined;
    await waitFor('agreement', agreementLimitMs, async () => {
      const [compose, shoal] = await this.#both((product) => product.look());
      const outcome = {
        step,
        world: this.#world,
        compose: { ...composeEnd, ...compose },
        shoal: { ...shoalEnd, ...shoal },
      };
      verdict = judge(outcome);
      if (verdict.differences.some(({ aspect }) => isFinal.has(aspect))) return true;
      if (verdict.differences.length > 0 || !isSettled([...compose.containers, ...shoal.containers]))
        return false;
      if (verdict.rules.length > 0) return true;
      const [ofCompose, ofShoal] = await this.#both((product) => product.reports());
      verdict = judge({
        ...outcome,
        compose: { ...outcome.compose, reports: ofCompose },
        shoal: { ...outcome.shoal, reports: ofShoal },
      });
      return verdict.differences.length === 0;
    }).catch((error) => {
      if (!verdict?.differences.length) throw new Error(`${stepText(step)}: ${messageOf(error)}\n${output}`);
    });
    for (const { engines } of [this.#compose, this.#shoal]) engines.events.length = 0;
    return { ...verdict!, output };
  }

  async end(): Promise<void> {
    for (const { engines } of [this.#compose, this.#shoal]) engines.close();
    await this.#both((product) => product.call(['down', '--remove-orphans'], false));
  }
}

/** Waiting changes nothing about these. */
const isFinal = new Set(['exit', 'warnings', 'output']);

function judge(outcome: Outcome): { differences: Difference[]; rules: Allowed[] } {
  // The products begin a recovery in different states, so they take different ways.
  const isRecovery = outcome.step === recovery || outcome.step === renewal;
  const ignored = isRecovery ? ['events', 'order', 'logs'] : [];
  const uncounted = (entries: readonly string[]) => String(entries).replace(/starts=\d+/g, '');
  const all = differencesOf(outcome)
    .filter(({ aspect }) => !ignored.includes(aspect))
    .filter(({ compose, shoal }) => outcome.step !== recovery || uncounted(compose) !== uncounted(shoal));
  const told = allowed.filter(
    ({ note }) =>
      !isRecovery && (note?.test(outcome.shoal.result.stdout + outcome.shoal.result.stderr) ?? true),
  );
  return {
    differences: all.filter((one) => !told.some((rule) => rule.explains(one, outcome))),
    rules: told.filter((rule) => rule.isHidden?.(outcome) || all.some((one) => rule.explains(one, outcome))),
  };
}
