/**
 * Tasks that get the client's address in a PROXY protocol header (version 2). Each task answers an HTTP request with that header
 * in hexadecimal.
 */
import assert from 'node:assert/strict';
import type { Lab } from '../lab.ts';
import { httpServer } from './http-server.ts';

/** Flags, image and command of a service with such tasks on port 80. */
export const proxyProtocolTasks = [
  ...['--label', 'shoal.ingress=proxy-protocol'],
  ...httpServer.flags,
  'busybox:lab',
  ...httpServer.headerCommand,
];

/**
 * Sends a request to `to` and returns what the task's header contained: the client's address, the requested address
 * and its port.
 */
export async function receivedHeader(lab: Lab, from: string, to: string, port: number): Promise<string> {
  const { stdout } = await lab.script('exec', from, 'curl', '-s', '-m', '5', `http://${to}:${port}/`);
  const header = Buffer.from(stdout.trim(), 'hex');
  assert.equal(header.subarray(0, 16).toString('hex'), '0d0a0d0a000d0a515549540a2111000c', stdout);
  return `${header.subarray(16, 20).join('.')} ${header.subarray(20, 24).join('.')} ${header.readUInt16BE(26)}`;
}
