/** Runs a scenario file with the environment that its directives need. */
import fs from 'node:fs';
import { type Directive, parseScenario, type RunOptions, runScenario } from './data-driven.ts';
import { InteractionEnvironment } from './interaction.ts';
import { ConfChangeEnvironment, handleQuorum } from './pure-commands.ts';

type Handler = (directive: Directive) => string;

const quorumCommands: ReadonlySet<string> = new Set(['committed', 'vote']);
const confChangeCommands: ReadonlySet<string> = new Set(['simple', 'enter-joint', 'leave-joint']);

/** etcd's files are of three kinds, which have different directives. Each file gets its own environment. */
function handlerFor(directives: readonly Directive[]): Handler {
  const all = (commands: ReadonlySet<string>) => directives.every(({ command }) => commands.has(command));
  if (all(quorumCommands)) return handleQuorum;
  if (all(confChangeCommands)) {
    const environment = new ConfChangeEnvironment();
    return (directive) => environment.handle(directive);
  }
  const environment = new InteractionEnvironment();
  return (directive) => environment.handle(directive);
}

/** Removes the members' log lines, whose text is specific to etcd. */
export function withoutLogLines(output: string): string {
  const kept = output.split('\n').filter((line) => !/^\s*(DEBUG|INFO|WARN|ERROR|FATAL) /.test(line));
  const text = kept.join('\n');
  return text.trim() === '' ? 'ok\n' : text;
}

/** Runs the file and returns the number of its directives. Throws at the first directive with unexpected output. */
export function runScenarioFile(path: string, options: RunOptions): number {
  const directives = parseScenario(fs.readFileSync(path, 'utf8'));
  if (directives.length === 0) throw new Error(`${path}: no directive in it`);
  runScenario(path, handlerFor(directives), options);
  return directives.length;
}
