/** Reads a task's Prometheus metrics with an HTTP GET that has a timeout and a size limit. */
import { get } from 'node:http';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';

const timeoutMs = 3_000;
const maxBytes = 4 * 1024 * 1024;

export type Scrape = (address: string, port: number, path: string) => Promise<string>;

/** Returns a function that reads metrics over HTTP. It rejects with a ShoalError that contains the URL and the reason. */
export function httpScrape(clock: Clock): Scrape {
  return (host, port, path) =>
    new Promise((resolve, reject) => {
      const url = `http://${host}:${port}${path}`;
      const fail = (reason: string): void => {
        timer.cancel();
        request.destroy();
        reject(new ShoalError('unavailable', `${url}: ${reason}`));
      };
      const request = get({ host, port, path, agent: false }, (response) => {
        if (response.statusCode !== 200) return fail(`it responds with status ${response.statusCode}`);
        const chunks: Buffer[] = [];
        let bytes = 0;
        response.on('data', (chunk: Buffer) => {
          chunks.push(chunk);
          bytes += chunk.length;
          if (bytes > maxBytes) fail(`its response is larger than ${maxBytes} bytes`);
        });
        response.on('error', (error) => fail(error.message));
        response.on('end', () => {
          timer.cancel();
          resolve(Buffer.concat(chunks).toString('utf8'));
        });
      });
      const timer = clock.after(timeoutMs, () => fail(`no answer within ${timeoutMs / 1000} s`));
      request.on('error', (error) => fail(error.message));
    });
}
