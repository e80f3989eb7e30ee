/** Which page made a browser send a request. Pure. */
import type { IncomingHttpHeaders } from 'node:http';

/** Another port of the same host is another site, too. Clients other than browsers send neither header. */
export function isFromOtherSite(headers: IncomingHttpHeaders, scheme: 'http' | 'https'): boolean {
  const own = `${scheme}://${headers.host}`;
  const { origin = own, 'sec-fetch-site': site = 'none' } = headers;
  return origin !== own || (site !== 'same-origin' && site !== 'none');
}
