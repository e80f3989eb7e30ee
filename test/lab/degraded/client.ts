/**
 * Usage: client.js URL...
 * Requests each URL four times a second on new connections, and prints a line for each result. It ends with its standard input.
 */
import { get } from 'node:http';

export interface Result {
  readonly url: string;
  /** When the request began, in ms since the epoch. */
  readonly atMs: number;
  readonly isOk: boolean;
}

const everyMs = 250;
const timeoutMs = 3_000;
const bodyBytes = 8_192;

async function request(url: string): Promise<void> {
  const atMs = Date.now();
  const options = {
    agent: false,
    headers: { Host: 'shop.lab.test' },
    signal: AbortSignal.timeout(timeoutMs),
  };
  const isOk = await new Promise<boolean>((resolve) => {
    get(url, options, (response) => {
      let bytes = 0;
      response.on('data', (chunk: Buffer) => (bytes += chunk.length));
      response.on('error', () => resolve(false));
      response.on('end', () => resolve(response.statusCode === 200 && bytes === bodyBytes));
    }).on('error', () => resolve(false));
  });
  console.log(JSON.stringify({ url, atMs, isOk } satisfies Result));
}

setInterval(() => process.argv.slice(2).forEach(request), everyMs);
process.stdin.resume().on('end', () => process.exit());
