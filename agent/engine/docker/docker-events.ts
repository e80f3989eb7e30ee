/**
 * Follows the Docker Engine's events, and reconnects indefinitely. In: the engine's API. Out: events of containers and volumes,
 * and whether the engine answers. The engine is pinged regularly, because a hung process keeps its connections open.
 */
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { backoffMs } from '../../../proto/runtime/backoff.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { delay, type Random, type Timer } from '../../../proto/runtime/runtime.ts';
import type { ContainerAction, EngineEvent } from '../engine.ts';
import { jsonLines } from '../stream-decoder.ts';
import { isAnonymousVolume } from './docker-volumes.ts';

const firstReconnectMs = 100;
const lastReconnectMs = 2_000;
const pingEveryMs = 5_000;
/** The ping timeout allows for a busy engine on a machine with few CPUs. */
const pingTimeoutMs = 10_000;
const watchedActions = [
  'start',
  'die',
  'oom',
  'destroy',
  'health_status',
  'unpause',
  'connect',
  'rename',
] as const;

export interface EventSource {
  readonly api: EngineClient;
  readonly address: string;
  readonly random: Random;
}

/** Calls `listener` with every event until `signal` aborts. Reconnects whenever the connection closes. */
export async function followEvents(
  source: EventSource,
  listener: (event: EngineEvent) => void,
  signal: AbortSignal,
): Promise<void> {
  const { api, random } = source;
  let waits = 0;
  let isLost = false;
  while (!signal.aborted) {
    const reason = await readEvents(source, signal, listener, () => {
      waits = 0;
      isLost = false;
    });
    if (signal.aborted) return;
    if (!isLost) listener({ kind: 'engine-lost', reason });
    isLost = true;
    const waitMs = backoffMs(waits++, firstReconnectMs, lastReconnectMs);
    await delay(api.clock, waitMs * (0.5 + random.float() / 2));
  }
}

/** Resolves with the reason when the connection has ended; `onOpen` is called before the first event. */
async function readEvents(
  source: EventSource,
  signal: AbortSignal,
  listener: (event: EngineEvent) => void,
  onOpen: () => void,
): Promise<string> {
  const connection = new AbortController();
  const end = (): void => connection.abort(signal.reason);
  signal.addEventListener('abort', end, { once: true });
  const stopPings = startPings(source, connection);
  try {
    const filters = JSON.stringify({
      type: ['container', 'network', 'volume'],
      event: [...watchedActions, 'create', 'mount'],
    });
    const events = await source.api.stream({
      method: 'GET',
      path: '/events',
      query: { filters },
      signal: connection.signal,
    });
    onOpen();
    listener({ kind: 'engine-back' });
    for await (const event of jsonLines(events)) {
      const read = readEvent(event);
      if (read !== undefined && !connection.signal.aborted) listener(read);
    }
    return 'the event stream ended';
  } catch (error) {
    const { reason } = connection.signal;
    if (isShoalError(reason)) return reason.message;
    return isShoalError(error) ? error.message : 'the engine closed the connection';
  } finally {
    stopPings();
    signal.removeEventListener('abort', end);
  }
}

/** Aborts `connection` when the engine does not answer a ping. Returns a function that stops the pings. */
function startPings({ api, address }: EventSource, connection: AbortController): () => void {
  const { signal } = connection;
  const silence = `the container engine at ${address} has not answered for ${pingTimeoutMs / 1000} s`;
  let timer: Timer | undefined;
  let ping = new AbortController();
  let isStopped = false;
  const sendPing = (): void => {
    ping = new AbortController();
    timer = api.clock.after(pingTimeoutMs, () => {
      ping.abort(new ShoalError('unavailable', silence));
      connection.abort(new ShoalError('unavailable', silence));
    });
    // An error response also shows that the engine is not hung. An unreachable engine is detected by the event stream instead.
    const answered = (): void => {
      timer?.cancel();
      if (!isStopped && !signal.aborted) timer = api.clock.after(pingEveryMs, sendPing);
    };
    api.json({ method: 'GET', path: '/_ping', signal: ping.signal }).then(answered, answered);
  };
  sendPing();
  return () => {
    isStopped = true;
    timer?.cancel();
    ping.abort(new ShoalError('unavailable', 'the ping was cancelled'));
  };
}

interface ListedEvent {
  readonly Type?: string;
  readonly Action?: string;
  readonly Actor?: { readonly ID?: string; readonly Attributes?: { readonly container?: string } };
  readonly id?: string;
}

function readEvent(event: unknown): EngineEvent | undefined {
  const { Type, Action, Actor, id } = event as ListedEvent;
  if (Type === 'volume') return readVolumeEvent(event as ListedEvent);
  const action = Action?.split(':')[0] as ContainerAction;
  const containerId = Type === 'network' ? Actor?.Attributes?.container : (Actor?.ID ?? id);
  if (containerId === undefined || !watchedActions.includes(action)) return undefined;
  return { kind: 'container', containerId, action };
}

function readVolumeEvent({ Action: action, Actor }: ListedEvent): EngineEvent | undefined {
  const name = Actor?.ID;
  if (name === undefined || isAnonymousVolume(name)) return undefined;
  if (action === 'create' || action === 'destroy') return { kind: 'volume', name, action };
  const containerId = Actor?.Attributes?.container;
  return action === 'mount' && containerId ? { kind: 'volume', name, action, containerId } : undefined;
}
