/** The shared state for translating a Compose project to a stack file. */
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import type { Path } from '../yaml/yaml-tree.ts';
import type { Project, ProjectService } from './project.ts';

export interface Translation {
  /** The services to deploy, and what they use. */
  readonly project: Project;
  /** All services, including those outside this deploy. Their links and dependencies affect the deployed services. */
  readonly allServices: Readonly<Record<string, ProjectService>>;
  /** The stack's deployed services, keyed by their names in the cluster. */
  readonly deployed: ReadonlyMap<string, { readonly spec: ServiceSpec; readonly isUnready?: boolean }>;
  warn(path: Path, message: string): void;
  /** `message` says what to do instead. */
  refuse(path: Path, message: string): void;
}
