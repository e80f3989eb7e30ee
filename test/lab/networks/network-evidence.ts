/** Collects diagnostics about broken networks before a lab is removed, to find out why a test failed. */
import { readFileSync } from 'node:fs';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Lab, LabHost } from '../lab.ts';

const logLines = 25;
const engineLogLines = 12;
/** Lines of the daemon's log with level `warn` or higher. */
const isWarning = (line: string) => /"level":(4|5|6)0/.test(line);

/** Returns the tasks with their reasons, then the differences, tunnels and last errors of each host. Never rejects. */
export async function networkEvidence(lab: Lab, observer: LabHost): Promise<string> {
  const parts: string[] = [];
  const add = async (title: string, run: () => Promise<string>) => {
    const text = await run().catch((error: unknown) => messageOf(error));
    parts.push(`== ${title}\n${text.trim()}`);
  };
  const shoal = async (...args: string[]) => (await observer.shoal(...args)).stdout;
  await add('nodes', () => shoal('node', 'ls'));
  await add('services', () => shoal('service', 'ls'));
  for (const name of await named(() => shoal('service', 'ls', '--format', '{{.Name}}'))) {
    await add(`tasks of ${name}`, () => shoal('service', 'ps', '--no-trunc', name));
    await add(`why ${name}`, () => shoal('service', 'why', name));
  }
  const overlays = ['--filter', 'driver=overlay', '--format', '{{.Name}}'];
  for (const name of await named(() => shoal('network', 'ls', ...overlays))) {
    await add(`network ${name}`, () => shoal('network', 'inspect', '--pretty', name));
  }
  for (const host of lab.hosts) {
    const runInContainer = async (...command: string[]) => (await host.exec(...command)).stdout;
    await add(`${host.name}: node inspect`, () => shoal('node', 'inspect', '--pretty', host.name));
    await add(`${host.name}: difference`, () => shoal('network', 'diff', host.name));
    await add(`${host.name}: wg`, () => runInContainer('wg', 'show'));
    await add(`${host.name}: links`, () => runInContainer('ip', '-br', 'link'));
    await add(`${host.name}: containers`, () => runInContainer('docker', 'ps', '-a', '--no-trunc'));
    await add(`${host.name}: processes`, () => runInContainer('ps', '-eo', 'pid,etimes,stat,args'));
    await add(`${host.name}: shoald`, async () =>
      lastOf(readFileSync(host.logPath, 'utf8').split('\n').filter(isWarning), logLines),
    );
    await add(`${host.name}: engine`, async () =>
      lastOf((await lab.script('log', host.name, String(engineLogLines))).stdout.split('\n'), engineLogLines),
    );
  }
  return parts.join('\n');
}

async function named(list: () => Promise<string>): Promise<string[]> {
  return (await list().catch(() => '')).split('\n').filter(Boolean);
}

function lastOf(lines: readonly string[], count: number): string {
  return lines.slice(-count).join('\n');
}
