import type { Project, ProjectService } from '../../../../../cli/compose/project/project.ts';
import { decideMounts } from '../../../../../cli/compose/project-mounts/project-mounts.ts';
import { isSystemPath, sourcesOf } from '../../../../../cli/compose/project-mounts/sources.ts';
import type { Host, LocalPath, VolumeRecord } from '../../../../../cli/compose/project-mounts/survey.ts';
import type { Mount, ServiceSpec } from '../../../../../proto/objects/objects.ts';
import type { PathKind } from '../../../../../proto/volumes/host-paths.ts';
import { shoaldLabels } from '../../../../shoald-labels.ts';

export interface Situation {
  readonly mayImport?: boolean;
  readonly isMac?: boolean;
  /** The paths that exist on the client. */
  readonly local?: Record<string, LocalPath>;
  /** The paths that exist on the nodes h1, h2 and h3. */
  readonly paths?: Record<string, Record<string, PathKind>>;
  readonly copies?: Record<string, string[]>;
  /** The node on which docker compose has left a volume of the project. */
  readonly left?: string;
  readonly down?: string;
  readonly stock?: string;
  /** The node with Engine 20.10. */
  readonly old?: string;
  /** The node with a GPU. */
  readonly gpu?: string;
  readonly records?: Record<string, string>;
  /** The `user` of the service `app`. */
  readonly user?: string;
  /** The volumes that a user has removed. */
  readonly removed?: string[];
  /** The stack's volume records that no mount refers to. */
  readonly strays?: string[];
  /** The mount of the deployed service `app`, and the node that the service is pinned to. */
  readonly deployed?: readonly [Partial<Mount>, string?];
}

/** Builds a project in /app from mounts of the form `SOURCE:TARGET[:ro]`, as Compose prints it. */
export function projectOf(
  services: Record<string, string | [string, ProjectService['deploy']]>,
  isResolved: boolean,
) {
  const mountOf = (text: string) => {
    const [written = '', target = '', mode] = text.split(':');
    const common = { target, read_only: mode === 'ro' };
    if (/^\w/.test(written)) return { type: 'volume', source: written, ...common };
    const resolved = written
      .replace(/^\.\.\//, '/')
      .replace(/^\.\//, '/app/')
      .replace('~', '/home/me');
    return {
      type: 'bind',
      source: isResolved ? resolved : written,
      bind: { create_host_path: true },
      ...common,
    };
  };
  const entries = Object.entries(services).map(([key, given]) => {
    const [mounts, deploy] = typeof given === 'string' ? [given] : given;
    return [key, { volumes: mounts.split(' ').map(mountOf), deploy }];
  });
  return { services: Object.fromEntries(entries) } as Project;
}

export function decide(services: Parameters<typeof projectOf>[0], situation: Situation = {}) {
  const { local = {}, paths = {}, copies = {}, down, stock, old, records = {}, deployed } = situation;
  const project = projectOf(services, true);
  if (situation.user) Object.assign(project.services.app!, { user: situation.user });
  const options = { directory: '/app', unresolved: projectOf(services, false) };
  const sources = sourcesOf(project, options).filter((source) => !isSystemPath(source));
  const asked = [...sources.map(({ path }) => path), deployed?.[0].Source ?? ''];
  const hosts = ['h1', 'h2', 'h3'].map((name): Host => {
    const Labels = name === stock ? {} : shoaldLabels;
    const node = {
      ID: name,
      Spec: { Role: name === 'h1' ? 'manager' : 'worker', Availability: 'active', Labels: {} },
      Description: {
        Hostname: name,
        Engine: {
          EngineVersion: name === old ? '20.10.24' : '28.5.2',
          Labels,
          Plugins: name === situation.gpu ? [{ Type: 'Device', Name: 'nvidia.com/gpu=all' }] : [],
        },
        Resources: {},
      },
      Status: { State: name === down ? 'down' : 'ready' },
    } as Host['node'];
    const states = Object.fromEntries(
      asked.map((path) => [path, { Kind: paths[name]?.[path] ?? 'missing' }]),
    );
    const Problem = name === down ? 'is down' : name === stock && 'is a stock engine';
    const Volumes = (copies[name] ?? []).map((Name) => ({ Name }));
    const answer = Problem
      ? { Paths: {}, Problem }
      : { Paths: states, Leftovers: name === situation.left ? ['volume shop_db'] : [] };
    return {
      id: name,
      name,
      node,
      report: {
        NodeID: name,
        Volumes,
        Removed: situation.removed ?? [],
        VolumePaths: {},
        Containers: [],
        ...answer,
      },
    };
  });
  const recordOf = ([Name, Node]: [string, string]): VolumeRecord => {
    return { Name, Node, NodeID: Node, State: Node === 'gone' ? 'node-removed' : 'ready', Users: [] };
  };
  const specOf = ([mount, node]: NonNullable<typeof deployed>) => ({
    Name: 'shop_app',
    TaskTemplate: {
      ContainerSpec: { Mounts: [{ Type: 'bind', Target: '/data', ...mount }] },
      Placement: { Constraints: node ? [`node.id==${node}`] : [] },
    },
  });
  const resolved = decideMounts({
    stackName: 'shop',
    mayImport: situation.mayImport,
    isMac: situation.isMac,
    project,
    sources,
    local: new Map(sources.map(({ path }) => [path, local[path] ?? { Kind: 'missing' }])),
    hosts,
    records: Object.entries(records).map(recordOf),
    known: (situation.strays ?? []).map((name) => {
      return { name, stack: 'shop', node: records[name]!, isRecorded: true, isMounted: false, isStray: true };
    }),
    deployed: deployed ? [specOf(deployed) as ServiceSpec] : [],
  });
  const { app = {} } = resolved.project.services;
  const node = /^node\.id==(.*)/.exec(app.deploy?.placement?.constraints?.at(-1) ?? '')?.[1];
  return { ...resolved, app, node, mount: app.volumes?.[0], refusal: resolved.refusals.join('\n') };
}
