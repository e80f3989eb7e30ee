/** Detects whether a browser's request comes from another site. Pure. */
import type { IncomingHttpHeaders } from 'node:http';

/** A different port on the same host also counts as another site. Only browsers send the headers that are checked here. */
export function isFromOtherSite(headers: IncomingHttpHeaders, scheme: 'http' | 'https'): boolean {
  const own = `${scheme}://${headers.host}`;
  const { origin = own, 'sec-fetch-site': site = 'none' } = headers;
  return origin !== own || (site !== 'same-origin' && site !== 'none');
}
