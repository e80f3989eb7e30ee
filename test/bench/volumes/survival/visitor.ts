/**
 * A program that uses app.py from outside the cluster. Twice a second, it sends the next number as a row, as a job, and over two websockets.
 * It prints `sent NUMBER`, and `RESULT NUMBER` for each result that it sees. Its arguments are the first number, the entry address and a host's address.
 */
import { request } from 'node:http';
import { json } from 'node:stream/consumers';
import { WebSocket } from 'ws';

export type Result = 'sent' | 'saved' | 'booked' | 'queued' | 'done' | 'echoed' | 'echoed-by-host';

const pauseMs = 500;
/** Each request stands for another person, who gives up after this time. The websockets have no time limit. */
const requestLimitMs = 3_000;
const headers = { Host: 'shop.lab.test' };
const [first, entryAddress, hostAddress] = process.argv.slice(2);
const printed = new Set<string>();

function print(result: Result, number: number): void {
  const line = `${result} ${number}`;
  if (!printed.has(line)) console.log(line);
  printed.add(line);
}

/** Prints the numbers of a successful response. */
function ask(method: 'GET' | 'POST', path: string, result: Result): void {
  const options = { method, headers, agent: false, signal: AbortSignal.timeout(requestLimitMs) };
  request(`http://${entryAddress}${path}`, options, async (response) => {
    const body = (await json(response).catch(() => undefined)) as { numbers: number[] } | undefined;
    if (response.statusCode === 200) for (const number of body?.numbers ?? []) print(result, number);
  })
    .on('error', () => {})
    .end();
}

/** Returns a function that sends a number. Like a page in a browser, it opens a new websocket only when the old one has closed. */
function websocketTo(address: string, result: Result): (number: number) => void {
  let socket: WebSocket | undefined;
  return (number) => {
    if (socket?.readyState === WebSocket.OPEN) socket.send(String(number));
    socket ??= new WebSocket(`ws://${address}/echo`, { headers })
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
