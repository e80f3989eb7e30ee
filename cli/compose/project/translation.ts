/** The shared state for translating a Compose project to a stack file. */
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import type { Path } from '../yaml/yaml-tree.ts';
import type { Project, ProjectService } from './project.ts';

/** What decides whether container settings can have their effect. */
export interface ClusterSupport {
  readonly areManagersUpgraded: boolean;
  /** The host names of stock engines, and of nodes with an older shoald. */
  readonly olderNodes: readonly string[];
  /** Whether the user has the grant `privileges`. */
  readonly grantsPrivileges: boolean;
}

export interface Translation {
  readonly cluster: ClusterSupport;
  /** The services to deploy, and what they use. */
  readonly project: Project;
  /** All services, including those outside this deploy. Their links and dependencies affect the deployed services. */
  readonly allServices: Readonly<Record<string, ProjectService>>;
  /** The stack's deployed services, keyed by their names in the cluster. */
  readonly deployed: ReadonlyMap<string, { readonly spec: ServiceSpec; readonly isUnready?: boolean }>;
  /** Whether a file on the user's machine is executable. */
  isExecutable(path: string): boolean;
  warn(path: Path, message: string): void;
  /** `message` says what to do instead. */
  refuse(path: Path, message: string): void;
}
