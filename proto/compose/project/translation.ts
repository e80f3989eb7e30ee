/** What all parts of the translation from a project to a stack file share. */
import type { ServiceSpec } from '../../objects/objects.ts';
import type { Path } from '../yaml-tree.ts';
import type { Project, ProjectService } from './project.ts';

export interface Translation {
  /** The services to deploy, and what they use. */
  readonly project: Project;
  /** Also the services that are not deployed now. Their links and dependencies affect those that are. */
  readonly allServices: Readonly<Record<string, ProjectService>>;
  /** The stack's services in the cluster, by their names there. */
  readonly deployed: ReadonlyMap<string, { readonly spec: ServiceSpec }>;
  warn(path: Path, message: string): void;
  /** `message` says what to do instead. */
  refuse(path: Path, message: string): void;
}
