/** What a route changes in its responses. Pure. In: a backend. Out: HAProxy's rules for compression and headers. */
import type { ResponseHeader } from '../../proto/routes/response-headers.ts';
import type { Backend } from './route-table.ts';

/** HAProxy takes each as a prefix. The list leaves out event streams, gRPC, and the formats that are compressed already. */
const compressedTypes = [
  ...['html', 'plain', 'css', 'javascript', 'xml', 'csv', 'markdown'].map((name) => `text/${name}`),
  ...[
    ...['json', 'ld+json', 'manifest+json', 'problem+json', 'vnd.api+json', 'graphql-response+json'],
    ...['javascript', 'x-javascript', 'wasm', 'xml', 'xhtml+xml', 'rss+xml', 'atom+xml'],
  ].map((name) => `application/${name}`),
  'image/svg+xml',
  'font/ttf',
  'font/otf',
];

const isHttps = '{ var(txn.https) -m found }';
const yearSeconds = 365 * 24 * 3_600;
/** The task's own header may ask for more, such as includeSubDomains. */
const hstsRule = `http-after-response set-header Strict-Transport-Security max-age=${yearSeconds} if ${isHttps} !{ res.fhdr(strict-transport-security) -m found }`;

/** Unlike `http-response`, `http-after-response` also applies to redirects and to HAProxy's own answers. */
export function responseRules({ definition, headers }: Backend): string[] {
  return [
    ...(definition.isCompressed
      ? ['compression algo gzip', `compression type ${compressedTypes.join(' ')}`]
      : []),
    ...(definition.hasHsts ? [hstsRule] : []),
    ...headers.map(headerRule),
  ];
}

function headerRule({ name, value }: ResponseHeader): string {
  if (value === '') return `http-after-response del-header ${name}`;
  // Only the quote itself is special in single quotes. HAProxy then reads the text as a log format, in which only the percent sign is special.
  const text = `'${value.replaceAll("'", `'"'"'`).replaceAll('%', '%%')}'`;
  return `http-after-response set-header ${name} ${text}${conditionOf(name)}`;
}

function conditionOf(name: string): string {
  if (/^strict-transport-security$/i.test(name)) return ` if ${isHttps}`;
  // A cache would keep showing the error page after the service is back.
  return /cache-control$|^(expires|surrogate-control)$/i.test(name) ? ' if { status lt 400 }' : '';
}
