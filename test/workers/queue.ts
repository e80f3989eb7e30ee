/** Which file of tests a free worker takes next. */

/** Durations are estimates, so the files that mostly wait begin this much earlier than they would have to. */
const lightMargin = 1.15;

/** The files of a stage, the longest first, so that no long one is left for the end; those that need quiet come last, one by one. */
export class FileQueue {
  readonly #shared: string[];
  readonly #alone: string[];
  readonly #light: string[];
  readonly #isLight: (path: string) => boolean;
  readonly #secondsOf: (path: string) => number;
  readonly #running = new Set<string>();

  /**
   * `secondsOf`: about how long a file takes; the order of `paths` decides among equals. `isAlone`: whether nothing else
   * may run beside it. `isLight`: whether it mostly waits. Those are given one at a time and in addition, as late as
   * they can still end with the others: the longest files, which come first, leave no CPU time unused.
   */
  constructor(
    paths: readonly string[],
    secondsOf: (path: string) => number,
    isAlone: (path: string) => boolean = () => false,
    isLight: (path: string) => boolean = () => false,
  ) {
    const sorted = [...paths].sort((a, b) => secondsOf(b) - secondsOf(a));
    this.#shared = sorted.filter((path) => !isAlone(path) && !isLight(path));
    this.#light = sorted.filter((path) => !isAlone(path) && isLight(path));
    this.#isLight = isLight;
    this.#secondsOf = secondsOf;
    this.#alone = sorted.filter(isAlone);
  }

  /** The next file, which is then under way; undefined when there is none that may begin now. `most` doesn't count light files. */
  take(most = Number.POSITIVE_INFINITY): string | undefined {
    const path = this.#listFor(most).shift();
    if (path !== undefined) this.#running.add(path);
    return path;
  }

  #listFor(most: number): string[] {
    const light = [...this.#running].filter(this.#isLight).length;
    const isLightDue = this.#total(this.#shared) / most <= this.#total(this.#light) * lightMargin;
    if (this.#light.length > 0 && light === 0 && isLightDue) return this.#light;
    if (this.#shared.length > 0) return this.#running.size - light < most ? this.#shared : [];
    if (this.#running.size === 0) return this.#alone;
    return this.#running.size < most ? this.#light : [];
  }

  #total(paths: readonly string[]): number {
    return paths.reduce((sum, path) => sum + this.#secondsOf(path), 0);
  }

  /** The file has come to its end, whatever that was. */
  end(path: string): void {
    this.#running.delete(path);
  }

  /** Whether nothing waits and nothing is under way. */
  get isDone(): boolean {
    return this.#shared.length + this.#light.length + this.#alone.length + this.#running.size === 0;
  }
}
