/** Reads the parts of the host's firewall that can stop the traffic of tasks. It changes nothing. */
import type { HostFirewall } from '../../proto/objects/host-checks.ts';
import type { Kernel } from '../network/kernel/kernel.ts';
import { firewallOf, foreignTables } from './firewall-listings.ts';

/** The engine may use the legacy backend of iptables while shoald, in a container, uses the other one. */
const listNat = `iptables -w -t nat -S || exit
if grep -qsx nat /proc/net/ip_tables_names; then iptables-legacy -w -t nat -S; fi`;

export async function readFirewall(kernel: Kernel): Promise<HostFirewall> {
  // A tool may be missing, and a table may be removed meanwhile. What can't be read is not reported.
  const read = (...command: Parameters<Kernel['run']>) => kernel.run(...command).catch(() => undefined);
  const [filter = '', nat, names = ''] = await Promise.all([
    read('iptables', ['-w', '-S', '-v']),
    read('sh', ['-c', listNat]),
    read('nft', ['list', 'tables']),
  ]);
  const tables = new Map<string, string>();
  for (const table of foreignTables(names)) {
    // Without the elements of sets, which may be block lists of any size.
    tables.set(table, (await read('nft', ['--terse', 'list', 'table', ...table.split(' ')])) ?? '');
  }
  return firewallOf({ filter, nat, tables });
}
