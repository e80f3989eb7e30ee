/**
 * Sends a real DNS query and real TCP connections from a task's network namespace, or from the host. In: a probe. Out: the result
 * of each part, or why nothing was sent. The container needs no shell or tools, because our own program (probe-program.ts) enters
 * only its network namespace.
 */

import { constants } from 'node:fs';
import { open, readlink } from 'node:fs/promises';
import { isIP } from 'node:net';
import { fileURLToPath } from 'node:url';
import type { NetworkProbe } from '../../../proto/generated/shoal/v1/NetworkProbe.ts';
import type { NetworkProbeResult } from '../../../proto/generated/shoal/v1/NetworkProbeResult.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { isNotInstalled, type Kernel } from '../kernel/kernel.ts';
import type { ProbeOrder } from './probe-program.ts';

const program = fileURLToPath(new URL('./probe-program.js', import.meta.url));
const maxResolvConfBytes = 16_384;

/** Never rejects. */
export async function runProbe(kernel: Kernel, probe: NetworkProbe): Promise<NetworkProbeResult> {
  const { pid = 0, own_address = '', name = '', ipv6 = false, targets = [], timeout_ms = 0 } = probe;
  try {
    const order: ProbeOrder = {
      ownAddress: pid === 0 ? undefined : own_address,
      query: name === '' ? undefined : { server: await dnsServerOf(pid), name, isIpv6: ipv6 },
      targets: targets.map(({ address = '', port = 0 }) => ({ address, port })),
      timeoutMs: timeout_ms,
      detectsRejection: probe.detect_rejection === true,
    };
    const namespace = `--net=/proc/${pid || 'self'}/ns/net`;
    const output = await kernel.run('nsenter', [namespace, process.execPath, program, JSON.stringify(order)]);
    return JSON.parse(output) as NetworkProbeResult;
  } catch (error) {
    if (isNotInstalled(error)) return { error: `${messageOf(error)}. Run "apt-get install util-linux"` };
    const isGone = pid !== 0 && (await readlink(`/proc/${pid}/ns/net`).then(() => false, isMissing));
    return isGone
      ? { error: 'the task’s process does not exist', task_gone: true }
      : { error: messageOf(error) };
  }
}

function isMissing({ code }: NodeJS.ErrnoException): boolean {
  return code === 'ENOENT' || code === 'ESRCH';
}

/** Returns the first server in the container's /etc/resolv.conf, which is the server that its programs query. */
async function dnsServerOf(pid: number): Promise<string> {
  // The container controls this file. Without these flags, a symlink would be followed on the host and a FIFO would block.
  const flags = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK;
  const file = await open(`/proc/${pid}/root/etc/resolv.conf`, flags).catch(
    (error: NodeJS.ErrnoException) => {
      throw new ShoalError('unavailable', `the task’s /etc/resolv.conf can’t be read (${error.code})`);
    },
  );
  try {
    const { buffer, bytesRead } = await file.read(Buffer.alloc(maxResolvConfBytes));
    const servers = [...buffer.toString('utf8', 0, bytesRead).matchAll(/^nameserver[ \t]+(\S+)/gm)];
    // C libraries query localhost when the file lists no server.
    return servers.map(([, address = '']) => address).find((address) => isIP(address) !== 0) ?? '127.0.0.1';
  } finally {
    await file.close();
  }
}
