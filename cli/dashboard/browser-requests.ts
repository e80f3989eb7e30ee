/** Checks and responses shared by the dashboard's two servers, in the client and in the daemon. */
import { type IncomingHttpHeaders, type ServerResponse, STATUS_CODES } from 'node:http';
import type { Duplex } from 'node:stream';
import { isFromOtherSite } from '../../proto/api/request-origin.ts';

/** Whether a path belongs to the API. The page starts every API path with a version. */
export function isApiPath(path: string): boolean {
  return /^\/v\d+\.\d+\//.test(path);
}

/** Returns the reason for refusing a cross-site request, or undefined for other requests. */
export function originFault(headers: IncomingHttpHeaders, scheme: 'http' | 'https'): string | undefined {
  if (!isFromOtherSite(headers, scheme)) return undefined;
  return 'the dashboard accepts requests from its own page only';
}

/** Keeps browsers from running, embedding or storing a response. */
export function protect(response: ServerResponse): void {
  response.setHeader('Content-Security-Policy', "default-src 'none'; frame-ancestors 'none'");
  response.setHeader('Cross-Origin-Resource-Policy', 'same-origin');
  response.setHeader('X-Content-Type-Options', 'nosniff');
  response.setHeader('Referrer-Policy', 'same-origin');
  response.setHeader('Cache-Control', 'no-store');
}

export function refuse(response: ServerResponse, status: number, message: string): void {
  if (response.headersSent) response.destroy();
  else response.writeHead(status, { 'Content-Type': 'text/plain; charset=utf-8' }).end(`${message}\n`);
}

export function refuseUpgrade(connection: Duplex, status: number, message: string): void {
  connection.end(`HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nConnection: close\r\n\r\n${message}\n`);
  connection.resume();
}
