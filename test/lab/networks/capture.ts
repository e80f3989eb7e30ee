/** Captures all packets on the lab's switch. */
import { readFileSync } from 'node:fs';
import { type Lab, waitFor } from '../lab.ts';

/** Returns the bytes, as latin1, that have passed between the hosts during `action`. */
export async function captureDuring(lab: Lab, action: () => Promise<unknown>): Promise<string> {
  const path = `/var/lib/${lab.name}/capture-${process.hrtime.bigint()}.pcap`;
  const onSwitch = (script: string) => lab.script('exec', 'sw', 'sh', '-c', script);
  const between = lab.hosts.map(({ address }) => address).join(' or ');
  const filter = `src host (${between}) and dst host (${between})`;
  const start = `tcpdump -i any --immediate-mode -U -Z root -s 0 -w ${path} '${filter}' >/dev/null 2>&1 & echo $!`;
  const pid = (await onSwitch(start)).stdout.trim();
  try {
    await waitFor('the capture to begin', 20_000, () => readFileSync(path).length > 0);
    await action();
  } finally {
    await onSwitch(`kill ${pid}`);
  }
  return readFileSync(path, 'latin1');
}
