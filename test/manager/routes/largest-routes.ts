/** Labels and secrets at the limits on routes. */
import { headerLimits } from '../../../proto/routes/response-headers.ts';
import type { routeOptions } from '../../../proto/routes/route.ts';

/** Each hash is one of "secret", with a cost of 5. Only the first is right for other costs. */
export const usersOf = (count: number, cost = '05') =>
  Array.from(
    { length: count },
    (_, at) => `u${at}:$2y$${cost}$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a`,
  );

export const allowed = (count: number, from = 0) =>
  Array.from(
    { length: count },
    (_, at) => `allow=fd00::${((from + at) >> 16).toString(16)}:${((from + at) & 0xffff).toString(16)}`,
  ).join(' ');

/** Returns a label with the most headers. Each percent sign costs HAProxy memory. */
export const largestHeaders = (characters: number) =>
  Array.from({ length: headerLimits.headers }, (_, at) =>
    `X-${at}: `.padEnd(characters / headerLimits.headers - 1, "'%"),
  ).join('\n');

/** The costliest form of each option. A new option needs a line here. */
const options: Record<keyof typeof routeOptions, (at: number, addresses: number) => string> = {
  protocol: () => 'protocol=https',
  'strip-prefix': () => 'strip-prefix',
  sticky: () => 'sticky',
  compress: () => 'compress',
  hsts: () => 'hsts',
  rate: () => 'rate=1000000/1h',
  allow: (at, addresses) => allowed(addresses, at * addresses),
  passwords: () => 'passwords=staff',
  auth: () => 'auth=sso:4180/verify',
  public: () => 'public',
};

/** Returns a label with `count` routes that have every option, and `addresses` entries of allow= each. Pairs of routes share a host. */
export function largestRoutes(count: number, addresses: number): string {
  return Array.from({ length: count }, (_, at) => {
    const all = Object.values(options).map((text) => text(at, addresses));
    return `${at % 4 < 2 ? '*' : 'www'}.h${at >> 1}.example.com/${'p'.repeat(190)}${at}=80 ${all.join(' ')}`;
  }).join();
}
