/** Helpers for requests to servers outside of the cluster: proxy settings, and messages for failures. */

/** This timeout also closes a connection to a proxy that never answers. Aborting the request would leave that connection open. */
const idleSocketMs = 30_000;
/** How long each address of a name may take to connect. Node's 250 ms abandon a distant server's only reachable address. */
const autoSelectFamilyAttemptTimeout = 2_000;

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

/** Returns the HTTP agent options, with any proxy from `environment`. As in Docker, loopback addresses bypass the proxy. */
export function agentOptionsFor(url: URL, environment: NodeJS.ProcessEnv) {
  const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
  return {
    timeout: idleSocketMs,
    autoSelectFamilyAttemptTimeout,
    proxyEnv: isLoopback ? undefined : environment,
  };
}

/** Describes a failed request by its error code only, because Node's messages can contain the URL or the proxy's password. */
export function requestFailureOf(error: unknown): { readonly reason: string; readonly isUntrusted: boolean } {
  const { code = 'unknown error' } = error as NodeJS.ErrnoException;
  return /SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)/.test(code)
    ? { reason: `its certificate is not trusted (${code})`, isUntrusted: true }
    : { reason: reasons[code] ?? `the request failed (${code})`, isUntrusted: false };
}
