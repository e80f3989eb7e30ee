/** Asks a registry about an image through this manager's engine, as a deploy does. The engine reads the manifest, and downloads no layer. */
import type { EngineClient } from '../../proto/engine/engine-client.ts';
import { isAccessRefused } from '../../proto/images/logins.ts';
import { paddedRegistryAuth } from '../../proto/images/references.ts';
import type { Distribution } from '../../proto/images/resolution.ts';
import { messageOf } from '../../proto/runtime/errors.ts';

export type RegistryAnswer =
  | { readonly kind: 'found'; readonly distribution: Distribution }
  /** `denied`: it wants another login. `limited`: it has had too many requests. `silent`: the registry or the engine did not answer. */
  | { readonly kind: 'denied' | 'limited' | 'silent' | 'failed'; readonly reason: string };

/** `login` is a value of X-Registry-Auth. Never rejects. */
export type LookUpImage = (image: string, login: string | undefined) => Promise<RegistryAnswer>;

const tooManyRequests = 429;
/** Engines may pass a registry's status on only as text. */
const limitText = /too ?many ?requests|HTTP 429/i;
/** An engine quotes the whole error page of a registry's proxy. */
const maxReasonLength = 300;

export function registryLookUp(engine: EngineClient, timeoutMs?: number): LookUpImage {
  return async (image, login) => {
    const headers = login ? { 'X-Registry-Auth': paddedRegistryAuth(login) } : {};
    const path = `/distribution/${encodeURIComponent(image)}/json`;
    try {
      const { status, json } = await engine.request({ method: 'GET', path, headers }, timeoutMs);
      if (status === 200) return { kind: 'found', distribution: json as Distribution };
      const { message = `status ${status}` } = (json ?? {}) as { message?: string };
      const reason = message.replace(/\s+/g, ' ').trim().slice(0, maxReasonLength);
      if (status === tooManyRequests || limitText.test(message)) return { kind: 'limited', reason };
      return { kind: isAccessRefused(message) ? 'denied' : 'failed', reason };
    } catch (error) {
      return { kind: 'silent', reason: messageOf(error) };
    }
  };
}
