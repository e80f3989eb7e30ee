/**
 * Two programs for the bench of the data plane, which run in network namespaces. `serve PORT` answers each line of a
 * connection with a line, and `bulk N` with N bytes. `ask ADDRESS PORT MILLISECONDS [TRANSFERS]` prints a StreamResult as JSON.
 */
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { fileURLToPath } from 'node:url';

export const streamProgram = fileURLToPath(import.meta.url);

export interface StreamResult {
  /** New connections per second, each with one request. */
  readonly connectionsPerSecond: number;
  /** The median time of a request on an open connection, in microseconds. */
  readonly roundTripUs: number;
  readonly megabytesPerSecond: number;
}

const atATime = 8;
/** The number of bulk transfers. Each transfer has its own connection, because a connection that starts slow may stay slow. */
const defaultBulks = 12;
const bulkBytes = 32 * 1024 * 1024;
const chunk = Buffer.alloc(256 * 1024, 'x');

function serve(port: number): void {
  const server = createServer((socket) => {
    socket.setNoDelay(true);
    socket.on('error', () => socket.destroy());
    socket.on('data', (data) => {
      const bytes = Number(/^bulk (\d+)/.exec(data.toString())?.[1] ?? 0);
      if (bytes === 0) socket.write('answer\n');
      else void send(socket, bytes);
    });
  });
  server.listen(port, '0.0.0.0', () => process.stdout.write('ready\n'));
}

async function send(socket: Socket, bytes: number): Promise<void> {
  for (let sent = 0; sent < bytes && !socket.destroyed; sent += chunk.length) {
    if (!socket.write(chunk)) await once(socket, 'drain').catch(() => {});
  }
}

async function open(address: string, port: number): Promise<Socket> {
  const socket = connect({ host: address, port, noDelay: true });
  await once(socket, 'connect');
  return socket;
}

async function question(socket: Socket): Promise<void> {
  socket.write('question\n');
  await once(socket, 'data');
}

async function ask(address: string, port: number, durationMs: number, bulks: number): Promise<void> {
  const began = performance.now();
  let connections = 0;
  await Promise.all(
    Array.from({ length: atATime }, async () => {
      while (performance.now() - began < durationMs) {
        const socket = await open(address, port);
        await question(socket);
        // Resets the connection: a regular close blocks the port for a minute, so ports would run out and distort the result.
        socket.resetAndDestroy();
        connections += 1;
      }
    }),
  );
  const connectionsPerSecond = (connections / (performance.now() - began)) * 1000;
  const standing = await open(address, port);
  const times: number[] = [];
  for (const from = performance.now(); performance.now() - from < durationMs;) {
    const at = performance.now();
    await question(standing);
    times.push((performance.now() - at) * 1000);
  }
  standing.destroy();
  const rates: number[] = [];
  for (let count = 0; count < bulks; count += 1) rates.push(await bulk(address, port));
  const result: StreamResult = {
    connectionsPerSecond,
    roundTripUs: middle(times),
    megabytesPerSecond: middle(rates),
  };
  process.stdout.write(`${JSON.stringify(result)}\n`);
}

const middle = (values: number[]) => values.sort((a, b) => a - b)[Math.floor(values.length / 2)] ?? 0;

/** The throughput of one transfer, in megabytes per second. */
function bulk(address: string, port: number): Promise<number> {
  return new Promise((resolve, reject) => {
    let received = 0;
    let began = 0;
    const callback = (bytes: number): boolean => {
      received += bytes;
      if (received < bulkBytes) return true;
      resolve(received / 1_000 / (performance.now() - began));
      socket.destroy();
      return false;
    };
    // All reads share one buffer, because allocating buffers takes a varying time that may exceed the transfer time.
    const socket = connect({ host: address, port, onread: { buffer: Buffer.alloc(chunk.length), callback } });
    socket.on('error', reject);
    socket.on('connect', () => {
      began = performance.now();
      socket.write(`bulk ${bulkBytes}\n`);
    });
  });
}

if (process.argv[1] === streamProgram) {
  const [what, ...rest] = process.argv.slice(2);
  if (what === 'serve') serve(Number(rest[0]));
  else await ask(rest[0] ?? '', Number(rest[1]), Number(rest[2]), Number(rest[3] ?? defaultBulks));
}
