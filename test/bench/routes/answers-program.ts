/**
 * `answers-program HOST CA-FILE ADDRESS…` repeatedly requests a host name from each node, over keep-alive HTTPS connections. It
 * prints one `Answer` per line, and exits when its standard input closes.
 */
import { readFileSync } from 'node:fs';
import { Agent, get } from 'node:https';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

export interface Answer {
  readonly address: string;
  /** Unix time in milliseconds. */
  readonly atMs: number;
  /** The host name of the task that answered; empty when the request failed. */
  readonly task: string;
}

const pauseMs = 20;
const [servername, caFile, ...addresses] = process.argv.slice(2);
const agent = new Agent({ keepAlive: true, ca: readFileSync(caFile!) });

function ask(host: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = {
      host,
      servername,
      agent,
      headers: { Host: servername! },
      signal: AbortSignal.timeout(5_000),
    };
    get(options, (response) => {
      text(response).then((body) => resolve(response.statusCode === 200 ? body.split(' ')[0]! : ''), reject);
    }).on('error', reject);
  });
}

process.stdin.resume().on('end', () => process.exit(0));
await Promise.all(
  addresses.map(async (address) => {
    for (;;) {
      const task = await ask(address).catch(() => '');
      console.log(JSON.stringify({ address, atMs: Date.now(), task } satisfies Answer));
      await sleep(pauseMs);
    }
  }),
);
