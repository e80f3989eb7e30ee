/** Deploys releases on a lab with real engines, and compares what happens with what `parts.ts` expects. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { HistoryEntry } from '../../../../proto/api/services.ts';
import { type DeploymentOutcome, outcomeText } from '../../../../proto/objects/stack.ts';
import { messageOf } from '../../../../proto/runtime/errors.ts';
import { unpackedComposeFolder } from '../../../cli/compose/plugin.ts';
import { writeFiles } from '../../../cli/compose/project-folder.ts';
import { type CommandResult, runWarm } from '../../../warm-client/warm-client.ts';
import { startLoad } from '../../clients/http-load.ts';
import { clientOf, formCluster, runningTasks } from '../../cluster.ts';
import { Lab, waitFor } from '../../lab.ts';
import { serviceOf } from '../../requests.ts';
import {
  baseOf,
  composeFileOf,
  type Expected,
  expectedOf,
  images,
  type Release,
  releaseText,
} from './parts.ts';

/** Three replicas may migrate one after the other, and again in a rollback. */
const limitMs = 600_000;
/** A command that has seen its deployment ready needs a moment to exit. */
const exitingMs = 3_000;
let nextPort = 8001;

export async function startReleaseLab(name: string): Promise<Lab> {
  const lab = await Lab.up(3, name);
  try {
    await Promise.all([formCluster(lab, 3), lab.script('busybox', images[1]), lab.allow(80)]);
    return lab;
  } catch (error) {
    await lab.down();
    throw error;
  }
}

export interface Played {
  readonly line: string;
  readonly outcome: Expected['outcome'];
  /** What the commands have printed. */
  readonly output: string;
  /** What was not as expected. The project's state is then unknown. */
  readonly fault?: string;
}

export class Project {
  readonly #lab: Lab;
  readonly #name: string;
  readonly #port = nextPort++;
  #running: Release | undefined;
  #output = '';

  constructor(lab: Lab, name: string) {
    this.#lab = lab;
    this.#name = name;
  }

  /** Deploys a plain release first, if the project is new. */
  async play(release: Release): Promise<Played> {
    const expected = expectedOf(release, this.#running ?? baseOf(release));
    const startMs = Date.now();
    this.#output = '';
    const end = await this.#play(release, expected).then(
      (text) => ({ text }),
      (error) => ({ text: 'FAULT', fault: messageOf(error) }),
    );
    const seconds = Math.round((Date.now() - startMs) / 1000);
    const line = `${this.#name} ${release.name}: ${releaseText(release)}: ${end.text}, ${seconds} s`;
    if (!('fault' in end)) return { line, outcome: expected.outcome, output: this.#output };
    const history = (await this.#history().catch(() => [])).slice(0, 3);
    const entries = history.map((one) => `deployment ${one.Number}, ${one.At}: ${outcomeText(one.Outcome)}`);
    const fault = [end.fault, ...entries].join('\n');
    return { line, outcome: expected.outcome, output: this.#output, fault };
  }

  async remove(): Promise<void> {
    await this.#shoal('compose', 'down');
  }

  async #play(release: Release, expected: Expected): Promise<string> {
    if (!this.#running) {
      this.#running = baseOf(release);
      if (release.entry === 'port') await this.#lab.allow(this.#port);
      assert.equal((await this.#up(this.#running)).status, 0, 'the first deploy has failed');
      await this.#awaitRunning(this.#running);
      this.#output = '';
    }
    const load = release.entry ? this.#startLoad(release) : undefined;
    const deploy = this.#deploy(release, expected, this.#running);
    await Promise.allSettled([deploy]);
    const requests = await load?.finish();
    const status = await deploy;
    if (expected.outcome === 'good') this.#running = release;
    if (!requests) return `${expected.outcome}, exit ${status}`;
    const { failures, sent, servers } = requests;
    assert.ok(sent > 0, 'no request was sent');
    if (expected.losesNoRequest)
      assert.ok(failures.length === 0, `requests have failed: ${JSON.stringify(failures.slice(0, 5))}`);
    if (expected.isNeverReady) assert.ok(!servers[release.name], 'it was never ready, but got requests');
    return `${expected.outcome}, exit ${status}, ${failures.length} of ${sent} requests failed`;
  }

  /** Resolves with the exit status of `up`, once the project runs a good release again. */
  async #deploy(release: Release, expected: Expected, before: Release): Promise<number | null> {
    const number = (await this.#history())[0]!.Number + 1;
    const [up, { outcome, seenMs }] = await Promise.all([
      this.#up(release).then(async (result) => {
        const endedMs = Date.now();
        return { ...result, endedMs, isInPlace: await this.#runs(release) };
      }),
      this.#outcomeOf(number),
    ]);
    assert.equal(kindOf(outcome), expected.outcome, `expected ${expected.outcome}: ${outcomeText(outcome)}`);
    if (outcome.State !== 'failed') {
      assert.equal(up.status, 0, 'the command has failed for a good release');
      assert.ok(up.isInPlace || release.failure === 'ends-by-design', 'exit 0 before all replicas ran');
      await this.#awaitRunning(release);
      return up.status;
    }
    const mayHaveEnded = !expected.isNeverReady && up.endedMs < seenMs + exitingMs;
    assert.ok(up.status === 1 || (up.status === 0 && mayHaveEnded), `exit ${up.status} after a failure`);
    if (outcome.Stays) {
      assert.deepEqual(outcome.Stays.Services, [this.#service]);
      const { Spec } = await serviceOf(this.#host, this.#service);
      assert.ok(isOf(release, Spec.TaskTemplate), 'the service has not stayed');
      await this.#undo(up, outcome.Stays.Target);
    } else if (up.status === 1) assert.match(up.stderr, /runs deployment \d+ again/);
    await this.#awaitRunning(before);
    return up.status;
  }

  /** Runs the printed command. If `up` has ended before the failure, the history names the deployment to return to. */
  async #undo({ status, stderr }: CommandResult, target: number): Promise<void> {
    const printed = /stays on its new image.*\n.*run: shoal (.*)/.exec(stderr)?.[1];
    const command = status === 0 ? `stack rollback --to ${target} ${this.#name}` : printed;
    assert.ok(command, 'the output does not say that the service stays, and how to undo that');
    assert.equal((await this.#shoal(...command.split(' '))).status, 0, `${command} has failed`);
  }

  #outcomeOf(number: number): Promise<{ outcome: DeploymentOutcome; seenMs: number }> {
    return waitFor(`the outcome of deployment ${number}`, limitMs, async () => {
      const outcome = (await this.#history()).find((one) => one.Number === number)?.Outcome;
      return outcome && outcome.State !== 'pending' && { outcome, seenMs: Date.now() };
    });
  }

  async #awaitRunning(release: Release): Promise<void> {
    const { Outcome } = await waitFor(`the deployment of ${release.name} to be ready`, limitMs, async () => {
      const [newest] = await this.#history();
      return (newest!.IsReady || newest!.Outcome?.State !== 'pending') && newest;
    });
    assert.notEqual(Outcome?.State, 'failed', `the return to ${release.name} has failed`);
    await waitFor(`all replicas to run ${release.name}`, 120_000, () => this.#runs(release));
    if (!release.entry) return;
    const curl = [
      'curl',
      '-sm5',
      '-H',
      `Host: ${this.#hostName}`,
      `${this.#host.address}:${this.#portOf(release)}`,
    ];
    await waitFor(`the entry to answer with ${release.name}`, 60_000, async () => {
      return (await this.#lab.script('exec', 'sw', ...curl)).stdout.trim() === release.name;
    });
  }

  async #runs(release: Release): Promise<boolean> {
    const tasks = await runningTasks(this.#host, this.#service);
    return tasks.length === release.replicas && tasks.every(({ Spec }) => isOf(release, Spec));
  }

  #up(release: Release): Promise<CommandResult> {
    writeFiles(this.#folder, { 'compose.yaml': composeFileOf(release, this.#hostName, this.#port) });
    return this.#shoal('compose', 'up', release.flag);
  }

  async #shoal(...args: string[]): Promise<CommandResult> {
    const env = {
      PATH: unpackedComposeFolder,
      DOCKER_CONFIG: join(this.#folder, '.docker'),
      DOCKER_HOST: `unix://${this.#host.dockerSocket}`,
      SHOAL_HOST: `unix://${this.#host.shoalSocket}`,
      NO_COLOR: '1',
    };
    const result = await runWarm({ args, env, cwd: this.#folder }, limitMs);
    this.#output += `$ shoal ${args.join(' ')}\n${result.stdout}${result.stderr}(exit ${result.status})\n`;
    return result;
  }

  #portOf({ entry }: Release): number {
    return entry === 'port' ? this.#port : 80;
  }

  #startLoad(release: Release) {
    const environment = { ...this.#lab.environment, LOAD_HOST_NAME: this.#hostName };
    return startLoad(
      [this.#lab.scriptPath, 'exec', 'sw'],
      environment,
      this.#host.address,
      this.#portOf(release),
      2,
    );
  }

  #history(): Promise<HistoryEntry[]> {
    return clientOf(this.#host).get(`/stacks/${this.#name}/history`);
  }

  get #host() {
    return this.#lab.host(1);
  }

  get #folder(): string {
    return join('/var/lib', this.#lab.name, 'projects', this.#name);
  }

  get #service(): string {
    return `${this.#name}_app`;
  }

  get #hostName(): string {
    return `${this.#name}.test`;
  }
}

function isOf({ name }: Release, spec: { ContainerSpec: { Env?: readonly string[] | undefined } }): boolean {
  return spec.ContainerSpec.Env?.includes(`RELEASE=${name}`) === true;
}

function kindOf(outcome: DeploymentOutcome): string {
  if (outcome.State !== 'failed') return outcome.State;
  return outcome.Stays ? 'stays' : outcome.IsRolledBack ? 'rolled back' : 'failed';
}

export function faultText({ line, fault, output }: Played): string {
  return `${line}\n${fault}\n${output}`;
}
