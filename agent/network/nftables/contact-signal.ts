/**
 * Tells the rules of member-rules.ts that the node hears the managers. It sends a datagram instead of a command, because each change of nftables makes
 * all programs that are reading the rules begin again.
 */
import { createSocket } from 'node:dgram';
import type { Clock, Timer } from '../../../proto/runtime/runtime.ts';
import { contactDestination, contactSeconds } from './member-rules.ts';

const signalEveryMs = (contactSeconds * 1000) / 4;

export class ContactSignal {
  readonly #clock: Clock;
  #timer: Timer | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  setConnected(isConnected: boolean): void {
    this.stop();
    if (isConnected) this.#send();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #send(): void {
    // The rule drops the datagram, which the kernel reports as an error.
    const socket = createSocket('udp4').on('error', () => {});
    socket.send('', contactDestination.port, contactDestination.address, () => socket.close());
    this.#timer = this.#clock.after(signalEveryMs, () => this.#send());
  }
}
