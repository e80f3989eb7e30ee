/** Starts the runs of Compose that read a project. This file imports little, so that the first run can begin before the commands are loaded. */
import pLimit from 'p-limit';
import { type ChildOptions, type ChildOutput, outputOf } from '../../client/child-output.ts';
import { pluginProgram } from './find-compose.ts';

/** Runs never overlap. An env file may be a password manager's named pipe, of which one of two readers would get nothing. */
const inTurn = pLimit(1);
/** The run that `readEarly` has started, until the command asks for it. */
const earlyRuns = new Map<string, Promise<ChildOutput>>();

/** These commands read the whole project first. So do `up` and `down` without the names of services. */
const projectReaders = ['exec', 'kill', 'logs', 'ps', 'restart', 'start', 'stop', 'top'];

export function runCompose(words: readonly string[], options: ChildOptions): Promise<ChildOutput> {
  const key = JSON.stringify(words);
  const early = earlyRuns.get(key);
  earlyRuns.delete(key);
  return early ?? inTurn(outputOf, words, options);
}

/** Starts the first run of `shoal compose`, if the command line and the environment leave no doubt about it. */
export function readEarly([group, command = '', ...rest]: readonly string[]): void {
  const namesNothing = ['up', 'down'].includes(command) && rest.every((word) => word.startsWith('-'));
  const readsProject = group === 'compose' && (projectReaders.includes(command) || namesNothing);
  const asksForHelp = rest.includes('--help') || rest.includes('-h');
  const { COMPOSE_PROJECT_NAME, COMPOSE_ENV_FILES } = process.env;
  if (!readsProject || asksForHelp || COMPOSE_PROJECT_NAME || COMPOSE_ENV_FILES) return;
  const program = pluginProgram();
  if (!program) return;
  const words = [program, 'config', '--format=json', '--'];
  const output = outputOf(words);
  earlyRuns.set(JSON.stringify(words), output);
  void inTurn(() => output);
}
