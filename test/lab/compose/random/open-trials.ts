/** Keeps the trials of a campaign that have not agreed yet in a file, so that a fix or an interruption doesn't repeat the others. */
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import type { Trial } from './campaign.ts';

export class OpenTrials {
  /** The file's trials, or the fresh ones if the last campaign is complete. */
  trials: readonly Trial[];
  readonly #file: string;

  constructor(file: string, fresh: readonly Trial[]) {
    this.#file = file;
    this.trials = existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : fresh;
    this.#save();
  }

  onAgreed({ seed, version }: Trial): void {
    this.trials = this.trials.filter((one) => one.seed !== seed || one.version !== version);
    this.#save();
  }

  #save(): void {
    if (this.trials.length === 0) rmSync(this.#file);
    else {
      writeFileSync(`${this.#file}.new`, JSON.stringify(this.trials));
      renameSync(`${this.#file}.new`, this.#file);
    }
  }
}
