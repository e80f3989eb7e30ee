/**
 * A recommended command must reach the cluster and the project that its message is about, and only the program that prints the message knows the
 * flags for that. So the author of a message begins the command with a placeholder, which stays while the message is stored and sent. Pure.
 */
import { shellLine } from './shell-line.ts';

/** Unicode's invisible separator. A manager of the previous release passes a stored message on unchanged, and the message must stay readable. */
const mark = '\u2063';

/** The placeholder for the client and its flags, as in `see "${shoal} service why ${name}"`. */
export const shoal = `${mark}shoal`;

/** Like `shoal`, in messages that Docker's daemon sends too. Other clients than `shoal` get the word "docker". */
export const docker = `${mark}docker`;

/** Begins a command that gets no flags, because it is for another host or another person, or is part of a help text. */
export const plainShoal = 'shoal';

/** Builds a command from words that may need quotes. */
export function shoalLine(words: readonly string[]): string {
  return `${shoal} ${shellLine(words)}`;
}

export interface CommandTarget {
  /** Such as `--context staging`. */
  readonly cluster?: string | undefined;
  /** Such as `-p shop`. */
  readonly project?: string | undefined;
}

/** Fills in the placeholders for a person whose commands must reach `target`. */
export function withCommandsFor({ cluster, project }: CommandTarget, text: string): string {
  const start = (...words: (string | undefined)[]) =>
    `${['shoal', cluster, ...words].filter(Boolean).join(' ')} `;
  return text
    .replaceAll(`${shoal} compose `, () => start('compose', project))
    .replaceAll(`${shoal} `, () => start())
    .replaceAll(`${docker} `, () => start());
}

/** Fills in the placeholders for programs, logs and Docker's clients. */
export function withPlainCommands(text: string): string {
  return text.replaceAll(`${shoal} `, 'shoal ').replaceAll(`${docker} `, 'docker ');
}
