/** Records the events of a run. It keeps the last lines as text, and a hash of all events for comparing two runs. */

const keptLines = 60;

export class Trace {
  readonly #nowMs: () => number;
  readonly #show: ((line: string) => void) | undefined;
  readonly #lines: string[] = [];
  #high = 0x9e3779b9;
  #low = 0x243f6a88;

  /** `show` is called with each line as soon as it is added. */
  constructor(nowMs: () => number, show?: (line: string) => void) {
    this.#nowMs = nowMs;
    this.#show = show;
  }

  /** Adds a line of text, which the hash includes. */
  note(text: string): void {
    const line = `${(this.#nowMs() / 1000).toFixed(3).padStart(8)} s  ${text}`;
    this.mix(line);
    this.#lines.push(line);
    if (this.#lines.length > keptLines) this.#lines.shift();
    this.#show?.(line);
  }

  /** Adds text to the hash only. */
  mix(text: string): void {
    for (let at = 0; at < text.length; at += 1) {
      const code = text.charCodeAt(at);
      this.#high = Math.imul(this.#high ^ code, 0x85ebca77);
      this.#low = Math.imul(this.#low ^ code, 0xc2b2ae3d) + (this.#high >>> 15);
    }
  }

  /** Adds a number to the hash only. */
  mixNumber(value: number): void {
    const scaled = value * 1024;
    this.#high = Math.imul(this.#high ^ scaled, 0x85ebca77);
    this.#low = Math.imul(this.#low ^ (scaled / 2 ** 32), 0xc2b2ae3d) + (this.#high >>> 15);
  }

  get lastLines(): readonly string[] {
    return this.#lines;
  }

  /** The hash is equal for two runs that have the same events at the same times. */
  get hash(): string {
    return `${(this.#high >>> 0).toString(16).padStart(8, '0')}${(this.#low >>> 0).toString(16).padStart(8, '0')}`;
  }
}
