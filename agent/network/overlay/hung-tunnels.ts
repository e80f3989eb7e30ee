/** Kills the node's wireguard-go processes that hang. Their interfaces end with them, and the reconciler then creates both again. */
import { connected } from '../../../proto/runtime/detached-process.ts';
import { findProcess, killUnlessBusy } from '../../../proto/runtime/process-activity.ts';
import { type Clock, within } from '../../../proto/runtime/runtime.ts';
import { slots, tunnelName } from './wireguard.ts';

const answerTimeoutMs = 3_000;

/** Resolves with whether a process was killed. */
export async function killHungTunnels(clock: Clock): Promise<boolean> {
  const killIfHung = async (name: string) =>
    (await isSilent(name, clock)) && killUnlessBusy(await findProcess('wireguard-go', name), clock);
  return (await Promise.all(slots.map(tunnelName).map(killIfHung))).includes(true);
}

/** A working process closes a connection that ends without a request. The kernel's WireGuard has no socket. */
async function isSilent(name: string, clock: Clock): Promise<boolean> {
  const socket = await connected(`/var/run/wireguard/${name}.sock`);
  if (!socket) return false;
  const closed = new Promise<true>((resolve) => socket.once('close', () => resolve(true)));
  socket.resume().end();
  const hasAnswered = await within(clock, answerTimeoutMs, closed);
  socket.destroy();
  return !hasAnswered;
}
