/**
 * shoal-names, the DNS server of a node's networks: a process that shoald starts, and that keeps running while shoald
 * restarts. In: `--socket PATH --version VERSION`. Out: see agent/network/dns/dns-process.ts.
 */
import { parseArgs } from 'node:util';
import { DnsProcess } from '../agent/network/dns/dns-process.ts';
import { moveToOwnScope } from '../proto/runtime/detached-process.ts';
import { setProcessName } from './daemon/service/process-name.ts';
import { realClock } from './runtime.ts';

const { values } = parseArgs({ options: { socket: { type: 'string' }, version: { type: 'string' } } });
const { socket: path, version } = values;
if (path === undefined || version === undefined) {
  process.stderr.write('shoal-names: shoald starts this program, with --socket PATH --version VERSION\n');
  process.exit(2);
}
setProcessName('shoal-names');
void moveToOwnScope('shoal-names', "DNS server of Shoal's networks");
await new DnsProcess({ path, version, clock: realClock, onEnd: () => process.exit(0) }).start();
