/** Requests to the HTTP API. Paths are relative, because the page may be served below a secret path. */

import { computed, effect, signal, untracked } from '@preact/signals';
import { useEffect, useState } from 'preact/hooks';
import { errorCodeHeader, errorOfResponse } from '../../../../proto/api/http-errors.ts';
import { type ImageSources, type LookUp, lookUpTimeoutMs } from '../../../../proto/images/resolution.ts';
import { isShoalError, messageOf } from '../../../../proto/runtime/errors.ts';
import { withCommandsFor } from '../../../../proto/syntax/recommended-commands.ts';
import { type Connection, connectionHeader } from '../../connection-header.ts';
import { delay } from './clock.ts';

export function urlOf(path: string): string {
  return new URL(`v1.47${path}`, location.href).href;
}

const connectionText = signal<string | null>(null);
/** Undefined if a manager serves the page itself. */
export const connection = computed((): Connection | undefined =>
  connectionText.value ? JSON.parse(decodeURIComponent(connectionText.value)) : undefined,
);

/** Fills in the commands that `text` recommends, so that they reach the cluster of this page. */
export function withCommands(text: string): string {
  return withCommandsFor({ cluster: connection.value?.flags }, text);
}

/** Parses a response. Its messages are shown in too many ways to fill in their commands later. */
export function parseResponse(json: string) {
  return JSON.parse(json, (_key, value) => (typeof value === 'string' ? withCommands(value) : value));
}

/** Why the managers no longer accept the user's certificate. */
export const lostAccess = signal('');

/** Rejects with the daemon's error. */
export async function open(path: string, init: RequestInit = {}): Promise<Response> {
  const response = await fetch(urlOf(path), init).catch(() => {
    throw new Error(`${location.host} does not answer. Is the dashboard server still running?`);
  });
  connectionText.value = response.headers.get(connectionHeader) ?? connectionText.peek();
  if (response.ok) return response;
  const error = errorOfResponse(
    response.status,
    response.headers.get(errorCodeHeader),
    await response.text(),
  );
  if (error.code === 'unauthenticated') lostAccess.value = error.message;
  throw error;
}

export async function call<T>(method: string, path: string, body?: unknown): Promise<T> {
  const content =
    body === undefined ? {} : { body: JSON.stringify(body), headers: { 'Content-Type': 'application/json' } };
  const text = await (await open(path, { method, ...content })).text();
  return text === '' ? (undefined as T) : parseResponse(text);
}

/** The page has no registry credentials, so it can resolve the digests of public images only. */
const lookUp: LookUp = async (path) => {
  const signal = AbortSignal.timeout(lookUpTimeoutMs);
  const response = await open(path, { signal }).catch((error) => {
    throw signal.aborted ? new Error(`no answer within ${lookUpTimeoutMs / 1000} s`) : error;
  });
  return response.json();
};

export const imageSources: ImageSources = { lookUp, listImages: () => call('GET', '/swarm/images') };

export async function* readChunks(response: Response): AsyncGenerator<Uint8Array> {
  const reader = response.body!.getReader();
  for (let next = await reader.read(); !next.done; next = await reader.read()) yield next.value;
}

const isVisible = signal(!document.hidden);
document.addEventListener('visibilitychange', () => {
  isVisible.value = !document.hidden;
});

/**
 * Runs `step` repeatedly, and returns a function that stops the loop. The loop pauses in hidden tabs, because all tabs share six connections to a
 * server. It ends when access is refused, because each refused request adds a record to the audit log.
 */
export function repeat(
  pauseMs: number,
  step: (signal: AbortSignal) => Promise<void>,
  onError: (message: string) => void,
): () => void {
  return effect(() => {
    if (!isVisible.value || lostAccess.value) return;
    const abort = new AbortController();
    void untracked(async () => {
      while (!abort.signal.aborted) {
        // Abort each step when it ends, because a failed step may have left a stream open.
        const ended = new AbortController();
        await step(AbortSignal.any([abort.signal, ended.signal])).catch((error) => {
          if (!abort.signal.aborted) onError(messageOf(error));
          if (isShoalError(error, 'permission-denied')) abort.abort();
        });
        ended.abort();
        await delay(pauseMs);
      }
    });
    return () => abort.abort();
  });
}

/** Returns the response for `path`, if there is one, and fetches it again after each pause and when `version` changes. */
export function useApi<T>(path: string | undefined, version?: unknown, pauseMs = 5_000) {
  const [state, setState] = useState<{ value?: T; error?: string }>({});
  useEffect(() => {
    if (path === undefined) return undefined;
    return repeat(
      pauseMs,
      async (signal) => setState({ value: parseResponse(await (await open(path, { signal })).text()) }),
      (error) => setState((last) => ({ ...last, error })),
    );
  }, [path, version]);
  return state;
}
