/** The adapter that posts to webhooks. No result contains a part of the URL, or text that could repeat one. */
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import type { Delivery } from '../../proto/api/notifications.ts';
import { untilAborted } from '../../proto/runtime/runtime.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import type { Payload } from './formats.ts';

/** Never rejects. It follows no redirect, and ends when `signal` aborts. */
export type Post = (url: string, payload: Payload, signal: AbortSignal) => Promise<Omit<Delivery, 'Time'>>;

/** Also closes a connection to a proxy that never answers, which aborting the request leaves open. */
const idleSocketMs = 30_000;

const reasons: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'the connection was closed without an answer',
  ENOTFOUND: 'the host name was not found',
  EAI_AGAIN: 'the DNS server does not answer',
  EHOSTUNREACH: 'no route to the host',
  ENETUNREACH: 'no route to the host',
  EPROTO: 'the TLS handshake failed: check that the port serves https',
  ERR_PROXY_TUNNEL: 'the proxy did not connect to the host',
  ERR_PROXY_INVALID_CONFIG: "the proxy in shoald's environment is not a valid URL",
};

/** `environment` may name a proxy, which is not used for loopback addresses, as in Docker. */
export function httpPost(environment: NodeJS.ProcessEnv): Post {
  return async (text, { headers, body }, signal) => {
    let agent: http.Agent | undefined;
    try {
      const url = new URL(text);
      const client = url.protocol === 'https:' ? https : http;
      const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
      const agentOptions = { timeout: idleSocketMs, proxyEnv: isLoopback ? undefined : environment };
      agent = new client.Agent(agentOptions);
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

/** Only the code is used, because Node's messages can contain the URL or the proxy's password. */
function reasonOf(error: unknown): string {
  const { code = 'unknown error' } = error as NodeJS.ErrnoException;
  if (/SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)/.test(code))
    return `its certificate is not trusted (${code}): set NODE_EXTRA_CA_CERTS for shoald on the managers`;
  return reasons[code] ?? `the request failed (${code})`;
}
