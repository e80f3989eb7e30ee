/** The operator runs `shoal` on the workstation, and keeps a model of what the commands must have done. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { safety } from '../safety.ts';
import { type Client, nowMs } from './client.ts';
import type { Machines } from './machines.ts';
import { backedUp, type Interval, liveHosts, type Model, type Moment } from './model.ts';
import { projectFiles } from './project.ts';

const commandLimitSeconds = 240;
/** Every refusal must suggest a remedy that matches this pattern: a command, a flag, or an action on a node. */
const wayOut = /\bshoal [a-z]+ |\s--[a-z]+|\b(start (the |that )?node|start it|choose node|try again)\b/i;

export interface Result extends Interval {
  readonly isDone: boolean;
  readonly stdout: string;
  /** Standard output and standard error. */
  readonly output: string;
}

/** Returns the model after a successful command. */
type Effect = (model: Model, result: Result) => Model;

export class Operator {
  readonly machines: Machines;
  readonly client: Client;
  readonly log: (line: string) => void;
  readonly history: Moment[] = [];
  model: Model;

  constructor(machines: Machines, client: Client, model: Model, log: (line: string) => void) {
    this.machines = machines;
    this.client = client;
    this.model = model;
    this.log = log;
  }

  /** Marks the start of a step, or of a command that doctor recommended. */
  begin(): Moment {
    const moment = { atMs: nowMs(), model: this.model };
    this.history.push(moment);
    return moment;
  }

  /** Writes the project's files as `model` describes them. */
  edit(model = this.model): void {
    const { roots } = this.machines;
    writeFiles(join(roots.home, model.folder), projectFiles(model, roots));
  }

  /** Runs a command line in the project's directory, against a manager that is up. */
  async shell(command: string): Promise<Result> {
    const { model, machines } = this;
    const manager = machines.host(liveHosts(model).find((host) => host !== model.drained)!);
    const words = [
      `SHOAL_HOST=unix://${manager.shoalSocket}`,
      'timeout',
      `${commandLimitSeconds}`,
      'sh',
      '-c',
    ];
    const fromMs = nowMs();
    const ended: { stdout: string; stderr: string; code?: number } = await machines.workstation
      .run(model.folder, 'env', ...words, command)
      .catch((error) => error);
    const output = `${ended.stdout}${ended.stderr}`.trim();
    assert.notEqual(ended.code, 124, `\`${command}\` has not ended in ${commandLimitSeconds} s:\n${output}`);
    return { isDone: ended.code === undefined, stdout: ended.stdout, output, fromMs, toMs: nowMs() };
  }

  /** Runs a list command, and returns its rows. */
  async list<Row>(command: string): Promise<Row[]> {
    const { isDone, stdout, output } = await this.shell(`${command} --format json`);
    assert.ok(isDone, `\`${command}\` has failed:\n${output}`);
    return stdout.split('\n').flatMap((line) => (line ? [JSON.parse(line) as Row] : []));
  }

  /** Runs a command that may change something. A snapshot counts once it is reported, also if the command then fails. */
  async #perform(command: string): Promise<Result> {
    this.log(`$ ${command}`);
    const result = await this.shell(command);
    this.model = backedUp(this.model, result);
    return result;
  }

  /** Runs a command that must succeed. Resolves with its output. */
  async run(command: string, effect: Effect = (model) => model): Promise<string> {
    const result = await this.#perform(command);
    assert.ok(result.isDone, `\`${command}\` has failed:\n${result.output}`);
    this.model = effect(this.model, result);
    return result.output;
  }

  /**
   * Runs a command, and resolves with whether it succeeded. A refusal is allowed only with `mayBeRefused`; it must change nothing
   * and name a remedy. `hasWorked` recognizes a command that made its change and then failed.
   */
  async attempt(
    command: string,
    mayBeRefused: boolean,
    effect: Effect,
    hasWorked?: RegExp,
  ): Promise<boolean> {
    const before = mayBeRefused ? await this.#configuration() : undefined;
    const result = await this.#perform(command);
    if (result.isDone || hasWorked?.test(result.output)) {
      this.model = effect(this.model, result);
      return true;
    }
    assert.ok(before, `\`${command}\` has failed:\n${result.output}`);
    assert.match(result.output, wayOut, `\`${command}\` was refused without a way out:\n${result.output}`);
    await this.#checkUnchanged(before, command, result);
    return false;
  }

  /** Runs a command that must be refused before it changes anything. */
  async mustBeRefused(command: string): Promise<void> {
    const before = await this.#configuration();
    const result = await this.#perform(command);
    safety.ok(!result.isDone, `\`${command}\` was not refused:\n${result.output}`);
    await this.#checkUnchanged(before, command, result);
  }

  async #checkUnchanged(before: readonly string[], command: string, result: Result): Promise<void> {
    this.log(`refused: ${result.output.split('\n').at(-1)}`);
    const after = await this.#configuration();
    const changes = [...before, ...after].filter((line) => !(before.includes(line) && after.includes(line)));
    assert.deepEqual(
      changes,
      [],
      `\`${command}\` was refused:\n${result.output}\nIt has changed:\n${changes.join('\n')}`,
    );
  }

  /** Returns the configuration that a refused command must not change. The data is checked after the step. */
  async #configuration(): Promise<string[]> {
    const { isDone, stdout, output } = await this.shell(
      [
        `shoal node ls --format '{{.Hostname}} {{.Availability}}'`,
        `shoal volume ls --format '{{.Name}} {{.Node}}'`,
        `shoal service ls -q | xargs -r shoal service inspect --format '{{json .Spec}}'`,
      ].join(' && '),
    );
    assert.ok(isDone, output);
    return stdout.split('\n');
  }
}
