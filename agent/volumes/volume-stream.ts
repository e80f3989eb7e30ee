/**
 * The agent's stream to the leader about volumes. In: the leader's requests, the engine's events. Out: the inventory,
 * and the progress and responses of the handlers.
 */
import type { VolumeRequest } from '../../proto/generated/shoal/v1/VolumeRequest.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { encodeReply, wireInventory } from '../../proto/volumes/messages.ts';
import type { EngineEvent } from '../engine/engine.ts';
import { type Connection, ReconnectingStream } from '../reconnecting-stream.ts';
import type { VolumeContext, VolumeHandlers } from './handler-types.ts';
import { volumeHandlers } from './handlers.ts';
import { Inventory } from './inventory.ts';

type Handler = (request: unknown, call: { signal: AbortSignal; progress(value: unknown): void }) => unknown;

export interface VolumeStreamOptions extends VolumeContext {
  /** Adds a listener for the engine's events. */
  readonly onEngineEvent: (listener: (event: EngineEvent) => void) => void;
}

export class VolumeStream {
  readonly stream: ReconnectingStream<'Volumes/Watch'>;
  readonly #handlers: ReadonlyMap<string, Handler>;
  readonly #inventory: Inventory;
  /** The requests in progress, by id. */
  readonly #running = new Map<number, AbortController>();

  constructor(options: VolumeStreamOptions, handlers: VolumeHandlers = volumeHandlers(options)) {
    this.#handlers = new Map(Object.entries(handlers) as [string, Handler][]);
    const inventory = new Inventory(options);
    this.#inventory = inventory;
    options.volumes.onChange(() => inventory.onChange());
    options.volumes.mirrors?.onChange((isOfStatus) =>
      isOfStatus ? inventory.reportLastListing() : inventory.onChange(),
    );
    options.onEngineEvent((event) => {
      // Report again, so that the leader retries the operations that failed while the engine was down.
      if (event.kind === 'engine-back') inventory.reportAgain();
      else if (event.kind === 'volume' && event.action !== 'mount') inventory.onChange();
    });
    let stopWatching: (() => void) | undefined;
    this.stream = new ReconnectingStream('Volumes/Watch', options, {
      onOpen: ({ send }) => {
        inventory.connect((copies, freeBytes) => send({ inventory: wireInventory(copies, freeBytes) }));
        stopWatching = options.volumes.directories?.watch(() => inventory.onChange());
      },
      onMessage: async ({ request, cancel = 0 }, connection) => {
        if (request) await this.#serve(request, connection);
        else
          this.#running.get(cancel)?.abort(new ShoalError('unavailable', 'the leader cancelled the request'));
      },
      onClose: () => {
        inventory.connect(undefined);
        stopWatching?.();
        const reason = new ShoalError('unavailable', 'the node’s connection to the leader ended');
        for (const abort of this.#running.values()) abort.abort(reason);
        this.#running.clear();
      },
    });
  }

  async #serve({ id = 0, kind = '', json = '' }: VolumeRequest, { send }: Connection<'Volumes/Watch'>) {
    const abort = new AbortController();
    this.#running.set(id, abort);
    const execute = async (): Promise<unknown> => {
      const handler = this.#handlers.get(kind);
      if (!handler) {
        throw new ShoalError('not-supported', `shoald on the node does not support "${kind}": upgrade it`);
      }
      const progress = (value: unknown) => send({ progress: { id, json: JSON.stringify(value) } });
      return handler(JSON.parse(json), { signal: abort.signal, progress });
    };
    const reply = await encodeReply(execute());
    // Delete only this request's own entry, because a new leader may have reused the request id.
    if (this.#running.get(id) === abort) this.#running.delete(id);
    await this.#inventory.report();
    send({ response: { ...reply, id } });
  }
}
