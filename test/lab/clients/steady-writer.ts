/** An API client that changes the cluster continuously and knows the addresses of all managers. */
import { setTimeout as rest } from 'node:timers/promises';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import { clientOf } from '../cluster.ts';
import type { LabHost } from '../lab.ts';

/**
 * Creates small configs one after another through one manager. It switches to the next manager when the current manager is not listening, is shutting
 * down or is locked. After a broken connection or an unknown outcome, the config may already exist, so "already exists" then counts as success. Every
 * other error is a failure.
 */
export class SteadyWriter {
  /** Names of the configs that were created. */
  readonly made: string[] = [];
  readonly failures: string[] = [];
  /** How often a manager stopped without reporting the outcome of a change. */
  leftOpen = 0;
  /** When true, the writer writes ten times as often, so that a change is likely to be in progress when a manager stops. */
  isFast = false;
  readonly #name: string;
  readonly #managers: readonly LabHost[];
  #isOver = false;
  readonly #ended: Promise<void>;

  constructor(own: LabHost, managers: readonly LabHost[]) {
    this.#name = `of-${own.name}`;
    this.#managers = [own, ...managers.filter((host) => host !== own)];
    this.#ended = this.#write();
  }

  /** Stops writing, and resolves when the last change has been answered. */
  stop(): Promise<void> {
    this.#isOver = true;
    return this.#ended;
  }

  async #write(): Promise<void> {
    for (let number = 1; !this.#isOver; number += 1) {
      const name = `${this.#name}-${number}`;
      const failure = await this.#create(name);
      if (failure === undefined) this.made.push(name);
      else this.failures.push(`${new Date().toISOString()} ${name}: ${failure}`);
      await rest(this.isFast ? 20 : 200);
    }
  }

  /** Creates a config. Returns the reason on failure, and undefined on success. */
  async #create(name: string): Promise<string | undefined> {
    let isOpen = false;
    const refusals: string[] = [];
    for (const manager of this.#managers) {
      try {
        await clientOf(manager).post('/configs/create', { Name: name, Data: 'bG9hZA==', Labels: {} });
        return undefined;
      } catch (error) {
        if (isOpen && isShoalError(error, 'conflict')) return undefined;
        const words = messageOf(error);
        refusals.push(`${manager.name}: ${words}`);
        const { code = '' } = ((error as Error).cause ?? {}) as { code?: string };
        const isEnding = /is shutting down/.test(words);
        const isLeftOpen =
          ['ECONNRESET', 'EPIPE'].includes(code) || (isEnding && /was made|is unknown/.test(words));
        if (isLeftOpen) this.leftOpen += 1;
        isOpen ||= isLeftOpen;
        const isLocked = /needs to be unlocked/.test(words);
        if (!isLeftOpen && !isEnding && !isLocked && !['ENOENT', 'ECONNREFUSED'].includes(code)) break;
      }
    }
    return refusals.join('; ');
  }
}
