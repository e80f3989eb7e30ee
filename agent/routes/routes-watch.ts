/** Manages the Routes/Watch stream, which is open only while the node knows of a service with routes. */
import type { RoutesReport } from '../../proto/generated/shoal/v1/RoutesReport.ts';
import type { RoutesUpdate } from '../../proto/generated/shoal/v1/RoutesUpdate.ts';
import type { ClockAndLog } from '../../proto/runtime/runtime.ts';
import { type AgentStream, ReconnectingStream } from '../reconnecting-stream.ts';

export interface RoutesListener {
  /** `send` is undefined when the stream has closed. */
  connect(send: ((report: RoutesReport) => void) | undefined): void;
  receive(update: RoutesUpdate): void;
}

export class RoutesWatch implements AgentStream {
  readonly #stream: AgentStream;
  #session: Parameters<AgentStream['connect']> | undefined;
  #isWanted = false;

  constructor(listener: RoutesListener, runtime: ClockAndLog) {
    this.#stream = new ReconnectingStream('Routes/Watch', runtime, {
      onOpen: ({ send }) => listener.connect(send),
      onMessage: (update) => listener.receive(update),
      onClose: () => listener.connect(undefined),
    });
  }

  setWanted(isWanted: boolean): void {
    if (isWanted === this.#isWanted) return;
    this.#isWanted = isWanted;
    if (!isWanted) this.#stream.disconnect();
    else if (this.#session) this.#stream.connect(...this.#session);
  }

  connect(...session: Parameters<AgentStream['connect']>): void {
    this.#session = session;
    if (this.#isWanted) this.#stream.connect(...session);
  }

  disconnect(): void {
    this.#session = undefined;
    this.#stream.disconnect();
  }

  stop(): void {
    this.disconnect();
  }
}
