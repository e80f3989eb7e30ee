/**
 * Makes the mounts of a Compose project work in a cluster. In: the output of `docker compose config`. Out: the project with
 * configs, volumes and constraints, and a note for each choice. This file only reads the client's files and queries the cluster.
 * The decisions are in cli/compose/project-mounts/.
 */
import type { ListedNode, NetworkResource } from '../../../../proto/api/docker.ts';
import { hasRegistered, nodeName } from '../../../../proto/objects/node.ts';
import { stackLabel } from '../../../../proto/objects/objects.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { directoryName } from '../../../../proto/syntax/host-directory.ts';
import { naturalOrder } from '../../../../proto/syntax/natural-order.ts';
import type { HostPathsRequest, NodeReport } from '../../../../proto/volumes/host-paths.ts';
import type { Context } from '../../../client/command-context.ts';
import { ipv6Notes } from '../../../compose/project/networks.ts';
import { type KnownVolume, knownVolumes, type ProjectNames } from '../../../compose/project/other-volumes.ts';
import type { Project } from '../../../compose/project/project.ts';
import {
  askedVolumes,
  decideMounts,
  type ResolvedMounts,
  wantedPaths,
  wantedVolumes,
} from '../../../compose/project-mounts/project-mounts.ts';
import {
  isOutside,
  isSystemPath,
  type SourceOptions,
  sourcesOf,
} from '../../../compose/project-mounts/sources.ts';
import type { Host, LocalPath, Survey } from '../../../compose/project-mounts/survey.ts';
import { fetchServices } from '../../service/service.ts';
import { getOtherCopies, getVolumes } from '../../volume/volume-requests.ts';
import type { ImportConsent } from './imports.ts';
import { localPath, readOrigin } from './local-paths.ts';

/** Throws a ShoalError with one line for each mount that can't be used. */
export async function resolveMounts(
  context: Context,
  project: Project,
  options: SourceOptions &
    Pick<Survey, 'stackName' | 'oneOff'> & {
      readonly whole: Project;
      readonly allowsImports?: ImportConsent | undefined;
    },
): Promise<Omit<ResolvedMounts, 'refusals'> & { known: readonly KnownVolume[] }> {
  const { stackName, directory, whole, oneOff } = options;
  const sources = sourcesOf(project, options).filter((source) => !isSystemPath(source));
  const local = new Map<string, LocalPath>();
  for (const source of sources)
    local.set(source.path, await localPath(source.path, source.form === 'relative' || !isOutside(source)));
  const origin = await readOrigin(directory);
  const own: Survey = { stackName, project, sources, local, origin, hosts: [], records: [], deployed: [] };
  const all = [...sources, ...sourcesOf(whole, { directory })];
  const names: ProjectNames = {
    stackName,
    services: Object.keys({ ...whole.services, ...project.services }),
    volumes: [
      ...wantedVolumes(own),
      ...wantedVolumes({ ...own, project: whole, sources: all }),
      ...all.map(({ path }) => directoryName(stackName, path)),
    ],
  };
  const [survey, networks] = await Promise.all([
    withCluster(context, { ...own, whole, oneOff, isMac: process.platform === 'darwin' }, names),
    context.client().get<NetworkResource[]>('/networks'),
  ]);
  const { refusals, ...resolved } = await decideWithConsent(survey, options.allowsImports);
  if (refusals.length > 0) throw new ShoalError('failed-precondition', refusals.join('\n'));
  return {
    ...resolved,
    notes: [...resolved.notes, ...ipv6Notes(project, networks)],
    known: survey.known ?? [],
  };
}

async function decideWithConsent(
  survey: Survey,
  allowsImports: ImportConsent | undefined,
): Promise<ResolvedMounts> {
  const plain = decideMounts(survey);
  if (plain.refusals.length === 0 || !allowsImports) return plain;
  const importing = decideMounts({ ...survey, mayImport: true });
  return (await allowsImports(importing)) ? importing : plain;
}

async function withCluster(context: Context, own: Survey, names: ProjectNames): Promise<Survey> {
  const client = context.client();
  const [records, services, nodes, copies] = await Promise.all([
    getVolumes(client),
    fetchServices(context, [`label=${stackLabel}=${own.stackName}`]),
    client.get<ListedNode[]>('/nodes'),
    getOtherCopies(client),
  ]);
  const known = knownVolumes(names, records, copies);
  const stored = { ...own, records, known, deployed: services.map(({ Spec }) => Spec) };
  const ask = async (Paths: readonly string[]): Promise<Survey> => {
    const Project = own.project.name;
    const request: HostPathsRequest = { Project, Paths, Volumes: askedVolumes(stored) };
    const reports = await client.post<NodeReport[]>('/swarm/volumes/host-paths', request);
    return { ...stored, hosts: hostsOf(nodes, reports) };
  };
  const asked = own.sources.map(({ path }) => path).filter((path) => path.startsWith('/'));
  const survey = await ask(asked);
  const wanted = wantedPaths(survey);
  return wanted.every((path) => asked.includes(path)) ? survey : ask(wanted);
}

/** A node that has never registered has run no task, and can't be asked. */
function hostsOf(nodes: readonly ListedNode[], reports: readonly NodeReport[]): Host[] {
  return nodes
    .filter(hasRegistered)
    .flatMap((node) => {
      const report = reports.find(({ NodeID }) => NodeID === node.ID);
      return report ? [{ id: node.ID, name: nodeName(node), node, report }] : [];
    })
    .sort((a, b) => naturalOrder(a.name, b.name));
}
