/** The pages that visitors get when no task answers. Pure. In: the services' own pages. Out: HAProxy's settings and files. The cause is only in the log. */
import { digestOf } from './digest.ts';
import { files } from './haproxy-files.ts';

const statusTexts = { 502: 'Bad Gateway', 503: 'Service Unavailable', 504: 'Gateway Timeout' };
type ErrorStatus = keyof typeof statusTexts;
const errorStatuses = [502, 503, 504] as const;
const contentType = 'text/html; charset=utf-8';

/** After 502 and 504 the request may have had its effect, so the page doesn't ask the visitor to repeat it. */
export function defaultPage(status: ErrorStatus): string {
  const [title, text] =
    status === 503
      ? [
          'Temporarily unavailable',
          'This site is not available right now. Please try again in a few minutes.',
        ]
      : ['Something went wrong', 'This site did not answer your request. We are sorry.'];
  const html = [
    '<!doctype html><html lang="en"><meta name="viewport" content="width=device-width">',
    '<style>html{color-scheme:light dark}body{font:1.1rem/1.5 system-ui,sans-serif;max-width:32rem;margin:20vh auto;padding:0 1rem}</style>',
    `<title>${title}</title><h1>${title}</h1><p>${text}</p><p><small>${status} ${statusTexts[status]}</small></p></html>`,
  ].join('');
  return `status ${status} content-type '${contentType}' string '${html}'\\n hdr Cache-Control no-store`;
}

export const defaultPageSettings = errorStatuses.map((status) => `http-error ${defaultPage(status)}`);

/** A service's own page. Its name changes with its text, so a new text causes a reload. */
export interface ErrorPage {
  readonly name: string;
  readonly html: string;
}

export function errorPageOf(html: string): ErrorPage {
  return { name: digestOf(html), html };
}

function pageFile(folder: string, { name }: ErrorPage, status: ErrorStatus): string {
  return `${folder}/${files.transient}/${name}.${status}.http`;
}

/** Unlike the files of `http-error`, an `errorfile` is loaded once, however many routes use it. HAProxy interprets nothing in its body. */
export function pageSettings(folder: string, page: ErrorPage): string[] {
  return errorStatuses.map((status) => `errorfile ${status} ${pageFile(folder, page, status)}`);
}

/** Returns the path and the text of each file. */
export function pageFiles(folder: string, page: ErrorPage): [string, string][] {
  return errorStatuses.map((status) => {
    const lines = [
      `HTTP/1.1 ${status} ${statusTexts[status]}`,
      `Content-Type: ${contentType}`,
      `Content-Length: ${Buffer.byteLength(page.html)}`,
      'Cache-Control: no-store',
      '',
      page.html,
    ];
    return [pageFile(folder, page, status), lines.join('\r\n')];
  });
}
