/** Serves the dashboard's static files, as the build bundled them. */
import { readdirSync, readFileSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { extname } from 'node:path';
import { gzipSync } from 'node:zlib';
import { refuse } from './browser-requests.ts';

export const pageFolder = new URL('../bundle/page/', import.meta.url);

const types: Readonly<Record<string, string>> = {
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.css': 'text/css',
  '.svg': 'image/svg+xml',
};

/** The policy allows inline styles, because the terminal needs them. */
const policy =
  "default-src 'self'; style-src 'self' 'unsafe-inline'; object-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/** Reads all files in advance, so that a request's path is never used on the disk. Returns the function that serves the files. */
export function loadPage(): (target: string, request: IncomingMessage, response: ServerResponse) => void {
  const files = new Map(
    readdirSync(pageFolder).map((name) => {
      const plain = readFileSync(new URL(name, pageFolder));
      return [
        name === 'index.html' ? '/' : `/${name}`,
        { type: types[extname(name)], plain, compressed: gzipSync(plain) },
      ];
    }),
  );
  return (target, request, response) => {
    const file = files.get(target.split('?', 1)[0]!);
    if (!file) return refuse(response, 404, 'page not found');
    const isCompressed = /\bgzip\b/.test(String(request.headers['accept-encoding']));
    response.writeHead(200, {
      'Content-Type': `${file.type}; charset=utf-8`,
      'Content-Security-Policy': policy,
      ...(isCompressed && { 'Content-Encoding': 'gzip' }),
    });
    response.end(isCompressed ? file.compressed : file.plain);
  };
}
