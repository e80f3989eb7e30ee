/** The information that the compliance suites need about an engine. */
import type { Engine } from '../../../agent/engine/engine.ts';

export interface EngineUnderTest {
  readonly engine: Engine;
  /** `image` names an image that exists. The next field names an image that does not exist. */
  readonly image: string;
  readonly missingImage: string;
  /** Configuration of a container that writes `hello` and runs until it is stopped. */
  readonly lasting: Readonly<Record<string, unknown>>;
  /** Image and configuration of a container that exits with 3 by itself. */
  readonly failing: { readonly image: string; readonly config: Readonly<Record<string, unknown>> };
  /** Image and configuration of a container that cannot be started. */
  readonly broken: { readonly image: string; readonly config: Readonly<Record<string, unknown>> };
  /** Lets real or virtual time pass until the promise settles. */
  until<T>(promise: Promise<T>): Promise<T>;
  /** Lets time pass until the condition holds. */
  waitFor(condition: () => boolean): Promise<void>;
  /** Writes the container's first log line, on engines whose containers can't write output themselves. */
  speak?(containerId: string): void;
}
