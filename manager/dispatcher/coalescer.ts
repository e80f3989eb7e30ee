/** Combines all changes that arrive while a message is being sent into the next message, so that no queue builds up. */
export class Coalescer {
  readonly #step: () => Promise<void> | undefined;
  readonly #onError: (error: unknown) => void;
  #state: 'idle' | 'running' | 'again' | 'stopped' = 'idle';

  /** `step` sends all pending changes; it returns undefined when there are none. */
  constructor(step: () => Promise<void> | undefined, onError: (error: unknown) => void) {
    this.#step = step;
    this.#onError = onError;
  }

  /** Call this after each change. `step` runs at once, or after the step in progress. */
  wake(): void {
    if (this.#state === 'running') this.#state = 'again';
    else if (this.#state === 'idle') void this.#run();
  }

  stop(): void {
    this.#state = 'stopped';
  }

  async #run(): Promise<void> {
    try {
      do {
        this.#state = 'running';
        await this.#step();
      } while (this.#isWoken());
      if (this.#state === 'running') this.#state = 'idle';
    } catch (error) {
      this.#state = 'stopped';
      this.#onError(error);
    }
  }

  #isWoken(): boolean {
    return this.#state === 'again';
  }
}
