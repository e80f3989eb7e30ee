/** The requests and responses of /stacks and of imports. */

import {
  type ConfigSpec,
  type Labels,
  type NetworkSpec,
  type ProjectImage,
  type SecretSpec,
  type ServiceSpec,
  stackLabel,
} from '../objects/objects.ts';
import type { FieldChange } from '../objects/service.ts';
import type { DeployOrigin, StackInputs } from '../objects/stack.ts';
import { ShoalError } from '../runtime/errors.ts';
import { projectServiceLabel } from '../syntax/host-directory.ts';

/** A stack's objects. They refer to networks, secrets and configs by name. */
export interface CompiledStack {
  readonly services: ServiceSpec[];
  readonly networks: NetworkSpec[];
  readonly secrets: SecretSpec[];
  readonly configs: ConfigSpec[];
  /** Each warning has the form `file:line: path: message`. */
  readonly warnings: readonly string[];
  /** Unsupported features, in the same format as `warnings`. A stack that uses any of them can't be deployed. */
  readonly refusals: readonly string[];
  /** Maps `kind name`, such as `network app_default`, to the object's position as `file:line: path`. */
  readonly places: ReadonlyMap<string, string>;
  /** The merged compose files, with variables substituted and the contents of secrets left out. */
  readonly source: string;
  /** The value of `x-shoal-context`: the only cluster that the stack may be deployed to. */
  readonly cluster?: string | undefined;
  /** The deployed services that keep their versions of secrets and configs. */
  readonly keepVersions?: readonly string[];
  /** The specs of these services, like those of `keepVersions`, come from the cluster instead of the files. */
  readonly asDeployed?: readonly string[];
  /** The services whose label `shoal.volume.copies` comes from `--volume-copies` instead of the files. */
  readonly copiesByFlag?: readonly string[];
  /** The values of the file's keys, which flags override. */
  readonly safeguards?: Safeguards;
  /** Set for an edit of the stack's stored file. The managers then apply only the differences from these specs. */
  readonly original?: { readonly Source: string; readonly Services: readonly ServiceSpec[] } | undefined;
}

export interface Safeguards {
  /** Undefined asks for the default, which spares services that may have converted their data. */
  readonly rollbackOnFailure?: boolean | undefined;
  readonly backupFirst?: boolean | undefined;
}

/** Checks a stack's name by Docker's rule. Throws ShoalError 'invalid-argument'. */
export function checkStackName(name: string): void {
  if (/^[a-zA-Z0-9](?:[a-zA-Z0-9_-]*[a-zA-Z0-9])?$/.test(name)) return;
  throw new ShoalError(
    'invalid-argument',
    `invalid stack name ${JSON.stringify(name)}: letters, digits, - and _ only, starting and ending with a letter or digit`,
  );
}

/** Returns the name that a service has in the files of `stack`. */
export function nameInStack(stack: string, { Name, Labels }: ServiceSpec): string {
  return Labels[projectServiceLabel] ?? Name.slice(stack.length + 1);
}

export type StackObjectKind = 'service' | 'network' | 'secret' | 'config';

export interface StackObjectName {
  readonly kind: StackObjectKind;
  readonly name: string;
}

export interface StackSummary {
  readonly created: readonly StackObjectName[];
  readonly updated: readonly StackObjectName[];
  readonly removed: readonly StackObjectName[];
  readonly unchanged: readonly StackObjectName[];
  /** Warnings about the files, and about differences that a deploy can't apply. */
  readonly warnings: readonly string[];
}

export interface Refusal extends StackObjectName {
  readonly reason: string;
}

export interface ImportSummary {
  readonly created: readonly StackObjectName[];
  /** The objects whose names are already in use. */
  readonly existing: readonly StackObjectName[];
  readonly refused: readonly Refusal[];
  /** The limits that imported objects exceed. */
  readonly warnings?: readonly string[];
  /** Hostnames of nodes that get new labels. */
  readonly labelled: readonly string[];
  /** Hostnames for which this cluster has no node. */
  readonly absent: readonly string[];
  /** Names of new stacks. */
  readonly stacks: readonly string[];
  /** The volumes that the import records, each with its host. */
  readonly volumes: readonly { readonly name: string; readonly hostname: string }[];
  /** The volumes that need an owner, for which the request names none or several. */
  readonly undecided: readonly string[];
}

export interface DeployAnswer {
  Created: ObjectName[];
  Updated: ObjectName[];
  Removed: ObjectName[];
  Unchanged: ObjectName[];
  Warnings?: readonly string[] | null;
  /** The number of the deployment that a deploy has made. */
  Deployment?: number | undefined;
  /** What a deploy has changed in each updated service, by the service's name. */
  Changes?: Record<string, FieldChange[]>;
}

/** The parts of a deploy's body that describe where it comes from. The stored inputs keep each field that `Inputs` lacks. */
export interface DeployRecord {
  readonly Origin?: DeployOrigin | undefined;
  readonly Inputs?: StackInputs | undefined;
}

/** The response to `POST /stacks/NAME/backup/prepare`. */
export interface DeployBackups {
  readonly Volumes: readonly string[];
  /** Describes the data that can't be saved, and what to do about it. */
  readonly Unsaved: readonly string[];
}

export interface ObjectName {
  Kind: string;
  Name: string;
}

/** An entry of `GET /stacks/NAME/images`. An image of the cluster is usable while it exists, if the caller or an admin sent it. `ChosenBy` is never the caller. */
export type RememberedImage = ProjectImage & { readonly IsUsable: boolean };

/** Returns the `filters` value that makes /services list the services of a stack. */
export function servicesFilter(stack: string): string {
  return JSON.stringify({ label: [`${stackLabel}=${stack}`] });
}

export function deployBody(compiled: CompiledStack, prune: boolean) {
  return {
    Source: compiled.source,
    Prune: prune,
    RollbackOnFailure: compiled.safeguards?.rollbackOnFailure,
    ...(compiled.original && { Original: compiled.original }),
    Compiled: {
      Services: compiled.services,
      Networks: compiled.networks,
      Secrets: compiled.secrets,
      Configs: compiled.configs,
      Places: Object.fromEntries(compiled.places),
    },
  };
}

/** The body of an import. The type `Spec` is `unknown` until the managers have validated the specs. */
export interface ImportBody<Spec = unknown> {
  readonly Origin: string;
  readonly Networks: readonly Spec[];
  readonly Configs: readonly Spec[];
  readonly Secrets: readonly Spec[];
  readonly Services: readonly Spec[];
  readonly NodeLabels: Readonly<Record<string, Labels>>;
  readonly Tasks?: readonly ImportedTask[];
  /** The host name of each volume's owner, which overrides what the tasks say. With an empty host name, the volume gets no owner. */
  readonly Volumes?: Readonly<Record<string, string>>;
  /** X-Registry-Auth by the service's name. */
  readonly RegistryAuth?: Readonly<Record<string, string>>;
  /** The IDs that the objects keep, by kind and name, such as `service web`. */
  readonly IDs?: Readonly<Record<string, string>>;
}

/** Where a slot runs in the other cluster. */
export interface ImportedTask {
  /** The service's name. */
  readonly Service: string;
  /** Absent in a global service. */
  readonly Slot?: number;
  readonly Hostname: string;
  /** If this is set, the slot's first task starts on that host, or has already ended there. Otherwise, only its volumes are recorded. */
  readonly State?: 'running' | 'complete' | 'failed';
}
