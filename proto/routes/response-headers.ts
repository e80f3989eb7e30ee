/** Reads the headers that a service adds to its routes' responses. Pure. In: lines of the form NAME: VALUE. Out: the headers, or a fault. */
import type { RouteFault } from './route.ts';

export interface ResponseHeader {
  readonly name: string;
  /** Printable ASCII. An empty value removes the header. */
  readonly value: string;
}

/** HAProxy keeps 4 KiB of a response's buffer free, and needs a part of that for cookies and compression. */
export const headerLimits = { headers: 20, characters: 3_000 };

/** These describe one message or its connection. The same value in all responses would break bodies, logins, redirects, websockets or gRPC. */
const ofOneResponse =
  /^(content-(length|encoding|range|type)|transfer-encoding|te|trailer|connection|proxy-connection|keep-alive|upgrade|location|set-cookie|www-authenticate|sec-websocket-.*|grpc-.*)$/i;

export function parseResponseHeaders(text: string): ResponseHeader[] | RouteFault {
  if (text.length > headerLimits.characters)
    return { fault: `may have ${headerLimits.characters} characters, but has ${text.length}` };
  const headers = new Map<string, ResponseHeader>();
  for (const [index, line] of text.split('\n').entries()) {
    if (line.trim() === '') continue;
    const [, name, value = ''] = /^([a-z][\w-]{0,99}):\s*(.*)$/is.exec(line.trim()) ?? [];
    if (name === undefined)
      return { fault: `line ${index + 1} is not NAME: VALUE, as in "X-Frame-Options: DENY"` };
    if (ofOneResponse.test(name))
      return { fault: `can't set ${name}, because it depends on the response: let the application set it` };
    if (!/^[ -~]*$/.test(value)) return { fault: `the value of ${name} may only have printable ASCII` };
    if (headers.has(name.toLowerCase()))
      return { fault: `has ${name} twice: write its values on one line, separated by commas` };
    headers.set(name.toLowerCase(), { name, value });
  }
  if (headers.size > headerLimits.headers)
    return { fault: `may have ${headerLimits.headers} headers, but has ${headers.size}` };
  return [...headers.values()];
}
