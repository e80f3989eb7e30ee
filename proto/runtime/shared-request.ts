/**
 * Shares one request among many callers. Callers that arrive while a request is in progress share the next request, because a
 * result is only valid for callers that arrived before its request was sent.
 */
export class SharedRequest<T> {
  readonly #send: () => Promise<T>;
  #next: Promise<T> | undefined;
  #current: Promise<unknown> = Promise.resolve();

  constructor(send: () => Promise<T>) {
    this.#send = send;
  }

  get(): Promise<T> {
    this.#next ??= this.#afterCurrent();
    return this.#next;
  }

  /** Resolves when all requests made so far have finished. */
  async idle(): Promise<void> {
    await Promise.allSettled([this.#next ?? this.#current]);
  }

  async #afterCurrent(): Promise<T> {
    await this.#current;
    this.#next = undefined;
    const result = this.#send();
    this.#current = result.catch(() => {});
    return result;
  }
}
