/** Decides on which nodes a service can use an absolute bind mount, and whether the directory is created. */

import { directoryName, isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { chooseNode, findHolders, hasData, hostNames } from '../../../proto/volumes/path-holders.ts';
import { runsAnywhere } from '../project/project.ts';
import { isOutside, normalized, type Source } from './sources.ts';
import {
  allowedHosts,
  asFiles,
  constraintsOf,
  type Decision,
  deployedMounts,
  deployedNode,
  deployedSpec,
  directoriesOfService,
  type Host,
  isDeployedAsFiles,
  mayCreate,
  quoted,
  recordOf,
  refuse,
  type Survey,
  serviceOf,
  servicesOf,
  slotPinsOf,
  writersOf,
} from './survey.ts';

/** Returns the source's path on the nodes. On later deploys, `~` still means the home directory of the user who deployed first. */
export function pathOnNodes(survey: Survey, { path, uses, inHome }: Source): string {
  const earlier = deployedMounts(survey, uses).find(({ Type }) => Type === 'bind')?.Source;
  return inHome !== undefined && earlier?.endsWith(inHome) ? earlier : path;
}

/** Returns undefined when the mount stays unchanged and its services can run on any node. */
export function decideAbsolute(survey: Survey, source: Source): Decision | undefined {
  const path = pathOnNodes(survey, source);
  const writers = writersOf(survey, source);
  const isTied = (key: string) => !runsAnywhere(serviceOf(survey, key));
  if (!servicesOf(source.uses).some(isTied)) return undefined;
  const services = servicesOf([...source.uses, ...writers]).filter(isTied);
  const holders = survey.hosts.filter(({ report }) => hasData(report.Paths[path]));
  const same = deployedMounts(survey, source.uses).find(
    ({ Source = '', VolumeOptions }) =>
      normalized(VolumeOptions?.DriverConfig?.Options?.device ?? Source) === path,
  );
  // A file inside the project may be mounted by its absolute path, such as $PWD/nginx.conf.
  const isProjectFile = !isOutside(source) && source.form !== 'volume' && !same;
  const isSent = holders.length === 0 || isDeployedAsFiles(survey, source);
  const files = isProjectFile && isSent ? asFiles(survey, source) : undefined;
  if (files) return files;
  const search = {
    survey,
    source,
    path,
    services,
    holders,
    isWritten: writers.length > 0,
    isDeployed: !!same,
  };
  requireRecordedNode(search);
  const { hosts, isMissing } = findHosts(search);
  if (hosts) requireRecordedNode(search, hosts);
  if (isMissing && !mayCreate(source))
    refuse(`does not exist on any node that can run ${services.join(', ')}. Create it on one of those nodes`);
  // Keep the deployed mount's option, because changing it would restart the tasks.
  const creates = same ? same.BindOptions?.CreateMountpoint === true : isMissing;
  const choice = { kind: 'bind', path, creates } as const;
  const tie = { what: path, services, nodeIds: hosts?.map(({ id }) => id), kind: 'path', isMissing } as const;
  const note = hosts
    ? `is ${isMissing ? 'created ' : ''}on ${hostNames(hosts)}`
    : `does not exist on any node yet${creates ? ', and will be created' : ''}`;
  return {
    choice,
    note,
    tie: search.isWritten || needsNode(search, hosts, creates) ? tie : undefined,
  };
}

function directoryRecord({ survey, path }: Search) {
  return recordOf(survey, directoryName(survey.stackName, path));
}

/** Throws when `hosts` lacks the directory's recorded node, because the tasks would wait for that node. */
function requireRecordedNode(
  search: Search,
  hosts: readonly Host[] = allowedHosts(search.survey, search.services),
): void {
  const record = directoryRecord(search);
  if (!record || hosts.length === 0 || hosts.some(({ id }) => id === record.NodeID)) return;
  const { Name, Node, State } = record;
  const node = hosts.length === 1 ? hosts[0]!.name : 'NODE';
  const bring =
    State === 'ready' ? `volume move ${Name} ${node}` : `volume restore ${Name} --node ${node} --force`;
  refuse(
    `had its data on node ${Node}, but is needed on ${hostNames(hosts)}. If you have copied it there, confirm that with \`${shoal} volume assign ${Name} ${node}\`. Otherwise transfer the data with \`${shoal} ${bring}\``,
  );
}

/** Whether a read-only path is missing on some of the nodes that its services could run on. */
function needsNode(search: Search, hosts: Found['hosts'], creates: boolean): boolean {
  const { survey, path, services, holders, isDeployed } = search;
  if (!hosts || (creates && holders.length === 0)) return false;
  // Don't change a deployed service just because a node is temporarily down.
  const mayLack = (host: Host) => !hosts.includes(host) && (!isDeployed || path in host.report.Paths);
  return allowedHosts(survey, services).some(mayLack) || earlierNode(search) !== undefined;
}

interface Search {
  readonly survey: Survey;
  readonly source: Source;
  readonly path: string;
  readonly services: readonly string[];
  /** The nodes with data at the path. */
  readonly holders: readonly Host[];
  readonly isWritten: boolean;
  /** Whether a deployed service has this mount already. */
  readonly isDeployed: boolean;
}

/** The nodes that suit a mount. `hosts` is absent when any node is suitable. */
interface Found {
  readonly hosts?: readonly Host[];
  readonly isMissing: boolean;
}

function findHosts(search: Search): Found {
  const { survey, path, services, isWritten, isDeployed } = search;
  const allowed = allowedHosts(survey, services);
  const isChosen = constraintsOf(survey, services).some((one) => /^\s*node\.(id|hostname)\s*==/i.test(one));
  const earlier = earlierNode(search);
  const host = allowed.find(({ id }) => isChosen || id === earlier);
  const state = host?.report.Paths[path];
  if (host && state?.Kind !== 'missing')
    return { hosts: [host], isMissing: !state && isChosen && !isDeployed && mayCreate(search.source) };
  const usable = findHolders(allowed, { path, maxCopies: isWritten ? 1 : allowed.length, isDeployed });
  if (usable.length > 0) return { hosts: usable, isMissing: false };
  if (earlier && !isChosen && !survey.hosts.find(({ id }) => id === earlier)?.report.Paths[path])
    refuse(
      `was on a node that has left the cluster or can’t be queried. Bring that node back, or choose another with ${chooseNode}`,
    );
  // An empty directory shows that somebody has prepared that node for the data.
  const prepared = allowed.filter(({ report }) => report.Paths[path]?.Kind === 'empty');
  if (prepared.length > 0 && (!host || !isWritten)) return { hosts: prepared, isMissing: false };
  requireNoOtherData(search, host);
  return { ...(host && { hosts: [host] }), isMissing: !isDeployed };
}

/** Returns the id of the node on which the services have used this path, or else another host directory. */
function earlierNode(search: Search): string | undefined {
  const { survey, services, isDeployed, isWritten } = search;
  const pinned = services.map((key) => slotPinsOf(survey, key)[0]?.NodeID);
  const deployed = services.map((key) => (isDeployed ? deployedNode(survey, key) : undefined));
  const down = isWritten ? services.filter((key) => !deployedSpec(survey, key)) : [];
  const beside = down.map((key) => directoriesOfService(survey, key)[0]?.NodeID);
  return [directoryRecord(search)?.NodeID, ...pinned, ...deployed, ...beside].find(Boolean);
}

/** Refuses to create the directory when its data appears to be somewhere else. */
function requireNoOtherData(search: Search, host: Host | undefined): void {
  const { survey, source, path, services, holders, isWritten, isDeployed } = search;
  const node = host ? `node ${host.name}` : 'a node';
  const empty = `or start without data by running \`mkdir -p ${quoted(path)}\` there`;
  if (holders.length > 0)
    refuse(
      `holds data on ${hostNames(holders)}, but the constraints don’t let ${services.join(', ')} run there. Change the constraints, or copy the data to ${node} that they allow, ${empty}`,
    );
  if (isDeployed) return;
  if (hasData(survey.local.get(source.path)))
    refuse(
      `holds data on this machine, but not on any node. Mount a volume instead and fill it with \`${shoal} volume import NAME ${quoted(source.path)}\`, or copy the data to the same path on ${node}, ${empty}`,
    );
  if (!isWritten) return;
  const former = deployedMounts(survey, source.uses).find(
    ({ Type, ReadOnly }) => Type !== 'tmpfs' && !ReadOnly,
  );
  if (former?.Source)
    refuse(
      `does not exist, and the deployed service has its data in ${former.Source}. Copy that data to this path on ${node}, ${empty}`,
    );
  const hadData = (key: string) =>
    directoryRecord(search) || [...slotPinsOf(survey, key), ...directoriesOfService(survey, key)].length > 0;
  if (host && services.some((key) => hadData(key) && !deployedSpec(survey, key)))
    refuse(
      `is missing on ${node}, where ${services.join(', ')} had data before. Copy the data to this path, ${empty}`,
    );
  const stray = survey.known?.find((one) => one.isStray && one.isRecorded && isDirectoryName(one.name));
  if (stray && survey.deployed.length === 0)
    refuse(
      `does not exist, and the project no longer mounts its directory ${recordOf(survey, stray.name)?.Path} on node ${stray.node}. Copy the data to this path on ${node}, ${empty}`,
    );
}
