/** The adapter that posts to webhooks. Its results never contain any part of the URL, or error text that might quote the URL. */
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import type { Delivery } from '../../proto/api/notifications.ts';
import { agentOptionsFor, requestFailureOf } from '../../proto/runtime/outgoing-http.ts';
import { untilAborted } from '../../proto/runtime/runtime.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import type { Payload } from './formats.ts';

/** Posts a payload. Never rejects, follows no redirects, and stops when `signal` aborts. */
export type Post = (url: string, payload: Payload, signal: AbortSignal) => Promise<Omit<Delivery, 'Time'>>;

/** `environment` may name a proxy, which is not used for loopback addresses, as in Docker. */
export function httpPost(environment: NodeJS.ProcessEnv): Post {
  return async (text, { headers, body }, signal) => {
    let agent: http.Agent | undefined;
    try {
      const url = new URL(text);
      const client = url.protocol === 'https:' ? https : http;
      agent = new client.Agent(agentOptionsFor(url, environment));
      // Node sends the URL's credentials as basic authentication.
      const request = client.request(url, {
        method: 'POST',
        headers: { ...headers, 'User-Agent': `Shoal/${packageVersion()}` },
        agent,
        signal,
      });
      request.on('error', () => {}).end(body);
      const [response] = await untilAborted(once(request, 'response'), signal);
      return answerOf((response as http.IncomingMessage).statusCode ?? 0);
    } catch (error) {
      return { IsDelivered: false, Answer: signal.aborted ? 'no answer in time' : reasonOf(error) };
    } finally {
      agent?.destroy();
    }
  };
}

function answerOf(status: number): Omit<Delivery, 'Time'> {
  const advice = status >= 300 && status < 400 ? ': redirects are not followed, so add the final URL' : '';
  const Answer = `${status} ${http.STATUS_CODES[status] ?? ''}`.trim() + advice;
  return { IsDelivered: status >= 200 && status < 300, Answer };
}

function reasonOf(error: unknown): string {
  const { reason, isUntrusted } = requestFailureOf(error);
  return isUntrusted ? `${reason}: set NODE_EXTRA_CA_CERTS for shoald on the managers` : reason;
}
