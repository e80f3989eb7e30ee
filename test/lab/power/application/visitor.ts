/**
 * A program that uses app.py from outside the cluster. Twice a second, it sends the next number as a row, as a job, and over two websockets.
 * It prints `sent NUMBER`, and `RESULT NUMBER` for each result that it sees. Its arguments are the first number, the entry address and a host's address.
 */
import { request } from 'node:http';
import { json } from 'node:stream/consumers';
import { WebSocket } from 'ws';

export type Result =
  'sent' | 'saved' | 'booked' | 'queued' | 'done' | 'echoed' | 'echoed-by-host' | 'missing';

const pauseMs = 500;
/** Each request stands for another person, who gives up after this time. An open websocket has no time limit. */
const requestLimitMs = 3_000;
/** This is Firefox's limit. If the entry address moves while a client only waits for a response, no host can end that connection. */
const handshakeTimeout = 20_000;
const headers = { Host: 'shop.lab.test' };
const [first, entryAddress, hostAddress] = process.argv.slice(2);
const printed = new Map<Result, Set<number>>();

function print(result: Result, number: number): void {
  const numbers = printed.get(result) ?? new Set();
  if (!numbers.has(number)) console.log(`${result} ${number}`);
  printed.set(result, numbers.add(number));
}

/** Prints the numbers of a successful response. A number is `missing` if a list lacks it that was requested after another list had it. */
function ask(method: 'GET' | 'POST', path: string, result: Result): void {
  const options = { method, headers, agent: false, signal: AbortSignal.timeout(requestLimitMs) };
  const expected = method === 'GET' ? [...(printed.get(result) ?? [])] : [];
  request(`http://${entryAddress}${path}`, options, async (response) => {
    const body = (await json(response).catch(() => undefined)) as { numbers: number[] } | undefined;
    if (response.statusCode !== 200 || !body) return;
    const numbers = new Set(body.numbers);
    for (const number of numbers) print(result, number);
    for (const number of expected) if (!numbers.has(number)) print('missing', number);
  })
    .on('error', () => {})
    .end();
}

/** Returns a function that sends a number. Like a page in a browser, it opens a new websocket only when the old one has closed. */
function websocketTo(address: string, result: Result): (number: number) => void {
  let socket: WebSocket | undefined;
  return (number) => {
    if (socket?.readyState === WebSocket.OPEN) socket.send(String(number));
    socket ??= new WebSocket(`ws://${address}/echo`, { headers, handshakeTimeout })
      .on('message', (message) => print(result, Number(message)))
      .on('error', () => {})
      .on('close', () => {
        socket = undefined;
      });
  };
}

const websockets = [websocketTo(entryAddress!, 'echoed'), websocketTo(hostAddress!, 'echoed-by-host')];
let next = Number(first);
setInterval(() => {
  const number = next++;
  print('sent', number);
  ask('POST', `/rows/${number}`, 'saved');
  ask('POST', `/jobs/${number}`, 'queued');
  ask('GET', `/rows/${first}`, 'booked');
  ask('GET', `/jobs/${first}`, 'done');
  for (const send of websockets) send(number);
}, pauseMs);
process.stdin.on('end', () => process.exit()).resume();
