/** The ACME adapter. It loads the ACME library on first use, so that clusters without ACME never load the library. */
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http';
import https from 'node:https';
import type { Client, Order } from 'acme-client';
import { renewalIdOf } from '../../proto/pki/x509.ts';
import { agentOptionsFor, requestFailureOf } from '../../proto/runtime/outgoing-http.ts';
import { type Clock, untilAborted, withTimeout } from '../../proto/runtime/runtime.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import { type Acme, AuthorityError, type Problem, type RemoteOrder, type Session } from './authority.ts';

const requestTimeoutMs = 20_000;
const longestResponse = 256 * 1024;
/** These limits apply when the authority's order list is searched for an order whose URL was not stored. */
const mostPages = 50;
const mostCandidates = 25;

interface Response {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly data: unknown;
}

type Request = (url: string, method: string, options?: { data?: unknown }) => Promise<Response>;

/** Methods and fields of the library's client that its type declarations omit. */
interface Internals {
  readonly http: { request: Request; getResourceUrl(name: string): Promise<string> };
  readonly api: { apiRequest(url: string): Promise<Response> };
}

type Library = typeof import('acme-client');

export function acmeAdapter(environment: NodeJS.ProcessEnv, clock: Clock): Acme {
  return {
    newKey: () =>
      generateKeyPairSync('ec', { namedCurve: 'P-256' })
        .privateKey.export({ type: 'pkcs8', format: 'pem' })
        .toString(),
    async connect({ directory, ca }, { key, url }, signal) {
      const library = ((await import('acme-client')) as unknown as { default: Library }).default;
      signal.throwIfAborted();
      const client = new library.Client({
        directoryUrl: directory,
        accountKey: key,
        ...(url ? { accountUrl: url } : {}),
      }) as Client & Internals;
      // Replaces the library's HTTP requests, which share global settings, have no time limit and lose error types.
      const request = requests({ directory, ca, environment, clock, signal });
      client.http.request = request;
      await client.http.getResourceUrl('newOrder').catch((error: unknown) => {
        if (error instanceof AuthorityError && (error.problem.status ?? 500) >= 429) throw error;
        throw new AuthorityError({ type: 'unreachable', detail: 'the URL is not an ACME directory' });
      });
      return sessionOf(library, client, request, clock);
    },
  };
}

function sessionOf(library: Library, client: Client & Internals, request: Request, clock: Clock): Session {
  const asOrder = (order: Partial<RemoteOrder>) => order as unknown as Order;
  const remote = (order: Order): RemoteOrder => ({
    ...order,
    problem: order.error && problemOf(order.error),
  });
  const renewalInfoUrl = () => client.http.getResourceUrl('renewalInfo').catch(() => undefined);
  return {
    async register(email) {
      const contact = email ? [`mailto:${email}`] : [];
      await client.createAccount({ termsOfServiceAgreed: true, contact });
      return client.getAccountUrl();
    },
    async createOrder(host, replacedChain) {
      const plain = { identifiers: [{ type: 'dns', value: host }] };
      const replaces = replacedChain && (await renewalInfoUrl()) && renewalIdOf(replacedChain);
      if (!replaces) return remote(await client.createOrder(plain));
      const renewal = { ...plain, replaces };
      return client.createOrder(renewal).then(remote, async (error: unknown) => {
        // Authorities refuse to replace another account's certificate, or one that an open order already replaces.
        const status = (error instanceof AuthorityError && error.problem.status) || 500;
        if (status >= 429) throw error;
        return remote(await client.createOrder(plain));
      });
    },
    async findOrder(host) {
      for (const url of (await orderUrls(client)).slice(-mostCandidates).reverse()) {
        const order = await client.getOrder(asOrder({ url }));
        if (order.identifiers[0]?.value === host && ['pending', 'ready'].includes(order.status))
          return remote(order);
      }
      return undefined;
    },
    readOrder: (url) =>
      client.getOrder(asOrder({ url })).then(remote, (error: unknown) => {
        const { type, status } = error instanceof AuthorityError ? error.problem : ({} as Problem);
        if (status === 404 || type === 'unauthorized') return undefined;
        throw error;
      }),
    async readChallenge(order, method) {
      const [authorization] = await client.getAuthorizations(asOrder(order));
      if (!authorization || !['pending', 'invalid'].includes(authorization.status)) return undefined;
      const challenge = authorization.challenges.find(({ type }) => type === method);
      // The token must be validated, because it ends up in HAProxy's configuration.
      if (!challenge || !/^[\w-]{1,256}$/.test(challenge.token))
        throw new AuthorityError({
          type: 'unexpected',
          detail: `it offers no valid ${method.toUpperCase()} challenge`,
        });
      return {
        url: challenge.url,
        token: challenge.token,
        keyAuthorization: await client.getChallengeKeyAuthorization(challenge),
        isPending: challenge.status === 'pending',
        problem: challenge.error && problemOf(challenge.error),
      };
    },
    async validate({ url, token }) {
      await client.completeChallenge({ type: 'http-01', status: 'pending', url, token });
    },
    async finalize(order, host, key) {
      // The request has no common name, because that field is limited to 64 characters.
      const [, csr] = await library.crypto.createCsr({ altNames: [host] }, key);
      await client.finalizeOrder(asOrder(order), csr);
    },
    download: async (order) => String(await client.getCertificate(asOrder(order))),
    async renewalWindow(chain) {
      const base = await renewalInfoUrl();
      const id = base && renewalIdOf(chain);
      if (!id) return undefined;
      const { data, headers } = await request(`${base.replace(/\/$/, '')}/${id}`, 'get');
      const { start = '', end = '' } =
        (data as { suggestedWindow?: Record<string, string> } | null)?.suggestedWindow ?? {};
      // The authority's own clock counts, so that a wrong clock here can't renew certificates again and again.
      const now = Date.parse(headers.date ?? '') || clock.now();
      const window = { startsInMs: Date.parse(start) - now, endsInMs: Date.parse(end) - now };
      return window.startsInMs < window.endsInMs
        ? { ...window, retryAfterMs: retryAfterMsOf(headers, now) }
        : undefined;
    },
  };
}

/** Lists the account's orders. Let's Encrypt has no such list, but returns the existing order when a request is repeated. */
async function orderUrls(client: Client & Internals): Promise<string[]> {
  const urls: string[] = [];
  let next = ((await client.updateAccount({})) as { orders?: string }).orders;
  for (let page = 0; next && page < mostPages; page += 1) {
    const { data, headers } = await client.api.apiRequest(next);
    urls.push(...((data as { orders?: string[] }).orders ?? []));
    next = /<([^>]+)>;\s*rel="next"/.exec(String(headers.link))?.[1];
  }
  return urls;
}

function requests(options: {
  readonly directory: string;
  readonly ca: string | undefined;
  readonly environment: NodeJS.ProcessEnv;
  readonly clock: Clock;
  readonly signal: AbortSignal;
}): Request {
  const { directory, ca, environment, clock, signal } = options;
  let agent: https.Agent | undefined;
  signal.addEventListener('abort', () => agent?.destroy(), { once: true });
  let nonce: string | string[] | undefined;
  return async (url, method, { data } = {}) => {
    signal.throwIfAborted();
    const unused = nonce;
    nonce = undefined;
    // Reuse the nonce from the previous response. The library would otherwise request a new nonce before each call.
    if (method === 'head' && unused) return { status: 200, headers: { 'replay-nonce': unused }, data: '' };
    const response = await withTimeout(options, requestTimeoutMs, 'late', async (limit) => {
      try {
        agent ??= new https.Agent({
          ...agentOptionsFor(new URL(directory), environment),
          keepAlive: true,
          ca,
        });
        return await untilAborted(send(url, { method, agent, signal: limit }, data), limit);
      } catch (error) {
        if (error instanceof AuthorityError) throw error;
        const { reason, isUntrusted } = requestFailureOf(error);
        const detail = limit.aborted ? 'no answer in time' : reason;
        throw new AuthorityError({ type: isUntrusted ? 'untrusted' : 'unreachable', detail });
      }
    });
    const { status, headers } = response;
    const problem = status >= 300 ? problemOf(response.data, status) : undefined;
    if (problem === undefined && method === 'post') nonce = headers['replay-nonce'];
    // The library repeats a request whose nonce was refused.
    if (problem === undefined || problem.type === 'badNonce') return response;
    throw new AuthorityError({ ...problem, retryAfterMs: retryAfterMsOf(headers, clock.now()) });
  };
}

async function send(url: string, options: https.RequestOptions, body: unknown): Promise<Response> {
  const headers = { 'Content-Type': 'application/jose+json', 'User-Agent': `Shoal/${packageVersion()}` };
  const request = https.request(url, { ...options, headers });
  request.on('error', () => {}).end(body === undefined ? undefined : JSON.stringify(body));
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  let text = '';
  for await (const chunk of response.setEncoding('utf8')) {
    text += chunk;
    if (text.length > longestResponse)
      throw new AuthorityError({ type: 'unexpected', detail: 'its response is too long' });
  }
  return { status: response.statusCode ?? 0, headers: response.headers, data: parsed(text) };
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

function problemOf(document: unknown, status?: number): Problem {
  const { type, detail = `HTTP status ${status}` } = (document ?? {}) as { type?: unknown; detail?: unknown };
  const name = /^urn:ietf:params:acme:error:(\w{1,40})$/.exec(String(type))?.[1] ?? 'unexpected';
  const problem = { type: name, detail: String(detail), status };
  if (name !== 'unauthorized' || status === undefined) return problem;
  // ACME has no error types for these states of an account. A deactivated account is treated like an unknown account.
  if (/status "revoked"/.test(problem.detail)) return { ...problem, type: 'accountRevoked' };
  return /deactivated/.test(problem.detail) ? { ...problem, type: 'accountDoesNotExist' } : problem;
}

/** A Retry-After date is compared with the response's Date header, because the authority's clock may differ from ours. */
function retryAfterMsOf({ 'retry-after': value = '', date = '' }: IncomingHttpHeaders, now: number) {
  const waitMs = /^\d+$/.test(value) ? Number(value) * 1000 : Date.parse(value) - (Date.parse(date) || now);
  return waitMs > 0 ? waitMs : undefined;
}
