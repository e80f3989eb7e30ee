/**
 * A gRPC server and its client, both with @grpc/grpc-js. The server echoes each message after its host name, and finishes its calls on SIGTERM. The
 * client never retries, and prints a line of JSON for each line of its standard input.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import * as grpc from '@grpc/grpc-js';

export interface GrpcReport {
  /** The tasks that have completed a call of each kind. */
  readonly unary: string[];
  readonly stream: string[];
  readonly failures: string[];
}

/** A stream lasts longer than a node waits for a draining task's requests, so some streams are open when their task gets SIGTERM. */
const stream = { messages: 12, pauseMs: 250 };
const encode = (text: string) => Buffer.from(text);

function serve(port: string): void {
  const server = new grpc.Server();
  const unary: grpc.handleUnaryCall<string, string> = ({ request }, answer) =>
    answer(null, `${hostname()} ${request}`);
  const both: grpc.handleBidiStreamingCall<string, string> = (call) => {
    call.on('data', (text) => call.write(`${hostname()} ${text}`)).on('end', () => call.end());
  };
  server.register('/Echo/Unary', unary, encode, String, 'unary');
  server.register('/Echo/Stream', both, encode, String, 'bidi');
  server.bindAsync(`0.0.0.0:${port}`, grpc.ServerCredentials.createInsecure(), assert.ifError);
  process.on('SIGTERM', () => server.tryShutdown(() => process.exit(0)));
}

/** Each call resolves with the task that has answered. */
const calls = {
  unary: (client: grpc.Client, options: grpc.CallOptions) =>
    new Promise<string>((resolve, reject) => {
      client.makeUnaryRequest('/Echo/Unary', encode, String, 'hello', options, (error, answer) =>
        error ? reject(error) : resolve(answer!.replace(/ hello$/, '')),
      );
    }),
  async stream(client: grpc.Client, options: grpc.CallOptions): Promise<string> {
    const call = client.makeBidiStreamRequest('/Echo/Stream', encode, String, options);
    const answers: string[] = [];
    call.write('0');
    // Each message follows the previous answer, so a proxy that buffers the stream would block it.
    for await (const answer of call as Readable) {
      answers.push(answer);
      await sleep(stream.pauseMs);
      if (answers.length < stream.messages) call.write(String(answers.length));
      else call.end();
    }
    const task = answers[0]!.split(' ')[0]!;
    assert.deepEqual(
      answers,
      Array.from({ length: stream.messages }, (_, at) => `${task} ${at}`),
    );
    return task;
  },
};

async function keepCalling(host: string, rootFile: string, addresses: readonly string[]): Promise<void> {
  const report: GrpcReport = { unary: [], stream: [], failures: [] };
  const settings = {
    'grpc.ssl_target_name_override': host,
    'grpc.default_authority': host,
    'grpc.enable_retries': 0,
    'grpc.enable_http_proxy': 0,
  };
  let isEnding = false;
  const running = addresses.flatMap((address) => {
    const client = new grpc.Client(
      `${address}:443`,
      grpc.credentials.createSsl(readFileSync(rootFile)),
      settings,
    );
    return (['unary', 'stream'] as const).map(async (kind) => {
      while (!isEnding) {
        await calls[kind](client, { deadline: Date.now() + 40_000 }).then(
          (task) => report[kind].includes(task) || report[kind].push(task),
          (error) => report.failures.push(`${kind} call to ${address}: ${error}`),
        );
        await sleep(50);
      }
    });
  });
  for await (const line of createInterface(process.stdin)) {
    isEnding = line === 'finish';
    if (isEnding) await Promise.all(running);
    await new Promise((resolve) => process.stdout.write(`${JSON.stringify(report)}\n`, resolve));
    if (isEnding) break;
  }
  process.exit(0);
}

const [role, first = '', second = '', ...rest] = process.argv.slice(2);
if (role === 'serve') serve(first);
else await keepCalling(first, second, rest);
