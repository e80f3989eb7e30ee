/** Generates the label reference. A label that has a flag gets the flag's help text; this file describes the other labels. */
import { makeProgram } from '../../cli/commands/commands.ts';
import { optionDescriptions } from '../../proto/options/service-options.ts';
import { code, page, plain, table } from './markdown.ts';

/** Maps each cluster label to the `swarm update` flag that sets it. */
const clusterFlags = {
  'shoal.acme.agreed': '--acme-agree',
  'shoal.acme.ca': '--acme-ca',
  'shoal.acme.directory': '--acme-directory',
  'shoal.acme.dns.alias': '--acme-dns-alias',
  'shoal.acme.dns.command': '--acme-dns-command',
  'shoal.acme.dns.image': '--acme-dns-image',
  'shoal.acme.dns.resolver': '--acme-dns-resolver',
  'shoal.acme.dns.secret': '--acme-dns-secret',
  'shoal.acme.dns.wait': '--acme-dns-wait',
  'shoal.acme.email': '--acme-email',
  'shoal.allow-privileges': '--allow-privileges',
  'shoal.backup': '--backup-schedule',
  'shoal.backup.check': '--backup-check',
  'shoal.backup.keep': '--backup-keep',
  'shoal.backup.secret': '--backup-secret',
  'shoal.backup.target': '--backup-target',
  'shoal.backup.timezone': '--backup-timezone',
  'shoal.check-images': '--check-images',
  'shoal.cleanup.after': '--cleanup-after',
  'shoal.cleanup.min-free': '--cleanup-min-free',
  'shoal.encrypt': '--encrypt',
  'shoal.entry-address': '--entry-address',
  'shoal.limits': '--limit',
  'shoal.max-replicas': '--max-replicas',
  'shoal.restart-grace': '--restart-grace',
  'shoal.self-healing': '--self-healing',
  'shoal.return-within': '--return-within',
  'shoal.routes.trusted-proxies': '--route-trusted-proxies',
};

const nodeLabels = {
  'shoal.drain': '`at-once` stops all tasks at once when the node is drained; `node drain --now` sets it',
  'shoal.reboot.rebalance':
    '`true`: all services are rebalanced when the node is back; `node reboot --all` sets it on the last node',
  'shoal.reboot':
    '`AVAILABILITY:BOOT_ID`: the drained node gets this availability when it is back from another boot; `node reboot` sets it',
  'shoal.routes':
    '`false` keeps the node from serving [routes](../routes.md) and from holding the [entry address](../routes.md#on-a-lan). If any node has `true`, only the nodes with `true` do both',
};

const engineLabels = {
  'shoal.agent.abilities': 'the features that the daemon supports, separated by commas',
  'shoal.boot.id': "the ID of the host's current boot, if the daemon can reboot the host",
  'shoal.daemon.ports': 'the ports of the daemon that differ from the defaults',
  'shoal.data-path.address': "the data path address, if it differs from the node's address",
  'shoal.dataplane':
    '`vxlan` if networks reach other hosts, or `proxy` if a proxy serves published TCP ports',
  'shoal.dataplane.cause': 'the reason in `shoal.dataplane.missing`, as a code for programs',
  'shoal.dataplane.encryption': 'how the node encrypts networks',
  'shoal.dataplane.encryption.cause': 'the reason in `shoal.dataplane.encryption.missing`, as a code',
  'shoal.dataplane.encryption.missing': "why the node can't encrypt networks",
  'shoal.dataplane.limits': 'which features of networks the node lacks, and why',
  'shoal.dataplane.missing': 'why the node has no overlay networks',
  'shoal.drbd.kernel-fault':
    "why the node's kernel can't keep copies of replicated volumes, with its release and distribution",
  'shoal.engine.disk-full': 'set while a disk of the engine has no room for new containers',
  'shoal.engine.stopped':
    'set while the engine does not answer, if it has stopped the containers of all tasks',
  'shoal.engine.disk': "the engine's directory whose disk is filling up, and how full it is",
  'shoal.engine.id': 'the ID of the container engine',
  'shoal.engine.unavailable': "why the engine doesn't respond",
  'shoal.engine.unsupported': "the engine's name, if it is Podman or Docker from snap",
  'shoal.version': 'the version of `shoald`',
};

const internalLabels = {
  'shoal.host-path': 'on a volume: the path of the host that it stands for',
  'shoal.project-directory': "on a volume for a relative path: hashes that identify the project's directory",
  'shoal.volume.sent':
    'on the volume of a mounted file that a container has written to: the digest and time of the file before',
  'shoal.volume.former-marker': 'on an old copy: the ID and generation of its data',
  'shoal.volume.mirror': "on an engine's volume: the ID of the replicated volume's copy that it points to",
  'shoal.volume.old-copy-of': 'on an old copy: the name of its volume',
  'shoal.volume.staging-of': 'on a volume that is being filled: the volume that it will replace',
  'shoal.network.id': "on an engine's network: the ID of the cluster's network",
  'shoal.network.bridge': "on an engine's network: the name of its bridge",
  'shoal.network.gateway': "on an engine's network: its gateway address",
  'shoal.network.gateway-mode': "on an engine's network: the gateway mode that it was created with",
  'shoal.privileges': 'on a task: its devices and privileges, as JSON',
  'shoal.sidecar': 'on a container: the id of the container whose network it uses',
  'shoal.task.volumes': 'on a task: the records of its volumes, as JSON',
};

export function labelsPage(): string {
  const services = optionDescriptions
    .toSorted((one, other) => (one.label < other.label ? -1 : 1))
    .map(({ label, flag, help, defaultText }) => [code(label), code(flag), code(defaultText), plain(help)]);
  const swarm = makeProgram().commands.find((one) => one.name() === 'swarm')!;
  const { options } = swarm.commands.find((one) => one.name() === 'update')!;
  const cluster = Object.entries(clusterFlags).map(([label, flag]) => [
    code(label),
    code(flag),
    plain(options.find((one) => one.long === flag)!.description),
  ]);
  return page(
    'Labels',
    "Shoal stores the settings that Docker's API has no field for as labels.",
    '## Services',
    'Set these labels under `labels` or `deploy.labels`, with `--label`, or with their flag of `shoal service create` and `update`. A service with an unknown or invalid label `shoal.*` is rejected. [Services](../services.md) has examples.',
    table(['label', 'flag', 'default', 'description'], services),
    '## Cluster',
    'The flags of `shoal swarm update` set these labels, and `shoal info` shows those that are set. The value of `shoal.acme.agreed` is the URL of the directory whose terms you have accepted.',
    table(['label', 'flag', 'description of the flag'], cluster),
    '## Nodes',
    'Set these labels with `shoal node update --label-add`.',
    described(nodeLabels),
    '`shoald` reports these labels, which constraints can test as `engine.labels.NAME`.',
    described(engineLabels),
    '## Images and containers',
    'The label `shoal.cleanup` with the value `keep` protects an image or container from the cleanup policy.',
    '## Volumes, networks and tasks',
    'The label `shoal.volume.copies` also works on a volume that a service mounts ([replicated volumes](../volumes.md#replicated-volumes)).',
    "Shoal sets the following labels for its own use. Don't set them yourself.",
    described(internalLabels),
  );
}

function described(labels: Record<string, string>): string {
  const rows = Object.entries(labels).map(([label, text]) => [code(label), text]);
  return table(['label', 'description'], rows);
}
