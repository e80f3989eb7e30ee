/**
 * Makes the rightful holders of an intruder's addresses announce themselves. Otherwise containers and bridges on all nodes would go on sending to the
 * intruder's MAC address or node until their entries expire, which takes up to a minute.
 */
import { fileURLToPath } from 'node:url';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { type ClockAndLog, delay } from '../../../proto/runtime/runtime.ts';
import { bridgeName, type DesiredDataPlane } from '../desired-state.ts';
import type { Kernel } from '../kernel/kernel.ts';
import type { Intruder } from './intruder-plan.ts';

const program = fileURLToPath(new URL('./ask-holders.pl', import.meta.url));
/** A kernel ignores an announcement for a second after the entry's last change, and a packet may be lost. */
const pausesMs = [0, 1_200, 1_200];

export async function requestAnnouncements(
  { kernel, clock, log }: ClockAndLog & { readonly kernel: Kernel },
  intruder: Intruder,
  { networks, services }: DesiredDataPlane,
): Promise<void> {
  const network = networks.find(({ id }) => id === intruder.networkId);
  if (network === undefined) return;
  // Every host would answer for a virtual address, and draw the traffic of the other hosts' containers.
  const virtual = services.flatMap((service) => service.networks.flatMap((one) => one.virtualAddresses));
  const addresses = intruder.addresses.filter((address) => !virtual.includes(address));
  try {
    for (const pauseMs of pausesMs) {
      await delay(clock, pauseMs);
      await kernel.run('perl', [program, bridgeName(network), ...addresses]);
    }
  } catch (error) {
    log.warn(
      { addresses, reason: messageOf(error) },
      'tasks with these addresses may be unreachable for another minute',
    );
  }
}
