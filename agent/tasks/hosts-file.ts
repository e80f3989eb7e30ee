/**
 * Builds /etc/hosts for a task that has both a published port and its own network. Pure. The engine's file would also map the task's host name to its
 * ingress address, often as the first entry. A program that resolves its own host name would then advertise an address that other services can't reach.
 * As in Docker Swarm, this file leaves the ingress address out.
 */
import { hostOf } from '../../proto/syntax/ip-address.ts';
import { settingsOfTask } from '../engine/applied-settings.ts';
import { type Attachment, containerOf, hasOwnFileAt } from '../engine/container-spec.ts';
import type { WireTask } from '../message-conversion.ts';
import type { PlannedFile } from './secret-files.ts';

const hostsPath = '/etc/hosts';
const fixedLines = [
  '127.0.0.1\tlocalhost',
  '::1\tlocalhost ip6-localhost ip6-loopback',
  'fe00::\tip6-localnet',
  'ff00::\tip6-mcastprefix',
  'ff02::1\tip6-allnodes',
  'ff02::2\tip6-allrouters',
];

/** Returns undefined when the task should get the engine's file. */
export function hostsFile(task: WireTask, attachment: Attachment, hostname: string): PlannedFile | undefined {
  const { hosts = [], read_only } = containerOf(task);
  const networks = task.networks ?? [];
  const others = networks.filter(({ network }) => network?.spec?.ingress !== true);
  const addresses = others.flatMap((one) => one.addresses ?? []).map(hostOf);
  // Only overlay networks have name servers, so this tests for overlay networks.
  const isOnOverlays =
    attachment.kind === 'networks' && attachment.networks.every((one) => one.nameservers.length > 0);
  if (!isOnOverlays || others.length === networks.length || addresses.length === 0) return undefined;

  if (hasOwnFileAt(task, hostsPath)) return undefined;
  const extra = hosts.map((line) => line.trim().split(/\s+/));
  // Only the engine knows which address `host-gateway` stands for.
  if (extra.some(([address]) => address === 'host-gateway')) return undefined;

  const fullName = [hostname, settingsOfTask(task).Domainname].filter(Boolean).join('.');
  const ownNames = [...new Set([fullName, hostname.split('.')[0]])].join(' ');
  const lines = [
    ...fixedLines,
    ...extra.flatMap(([address, ...names]) => names.map((name) => `${address}\t${name}`)),
    ...addresses.map((address) => `${address}\t${ownNames}`),
  ];
  const data = Buffer.from(`${lines.join('\n')}\n`);
  return {
    target: hostsPath,
    data,
    uid: 0,
    gid: 0,
    mode: 0o644,
    isWritable: read_only !== true,
    replacesEngineFile: true,
  };
}
