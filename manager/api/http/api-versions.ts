/**
 * Drops the fields that are newer than the request's API version. Pure. Docker ignores such fields too, but Shoal also sends a warning. Source: Docker's
 * API version history.
 */
import { ShoalError } from '../../../proto/runtime/errors.ts';

/** The path of a field in a body; `*` stands for every item of a list. */
type FieldPath = readonly string[];

interface VersionedField {
  /** The minor version of API 1.x that introduced the field. */
  readonly since: number;
  readonly path: FieldPath;
}

function field(since: number, path: string): VersionedField {
  return { since, path: path.split('.') };
}

const container = 'TaskTemplate.ContainerSpec';

/**
 * Fields of a service spec that were introduced after API 1.25. The swap fields came with 1.52 but are not listed, because Shoal
 * accepts them with every version.
 */
const serviceFields: readonly VersionedField[] = [
  field(40, `${container}.Sysctls`),
  field(40, `${container}.Privileges.CredentialSpec.Config`),
  field(40, `${container}.Configs.*.Runtime`),
  field(40, 'TaskTemplate.Placement.MaxReplicas'),
  field(41, `${container}.CapabilityAdd`),
  field(41, `${container}.CapabilityDrop`),
  field(41, `${container}.Ulimits`),
  field(41, 'TaskTemplate.Resources.Limits.Pids'),
  field(41, 'Mode.ReplicatedJob'),
  field(41, 'Mode.GlobalJob'),
  field(44, `${container}.Privileges.Seccomp`),
  field(44, `${container}.Privileges.AppArmor`),
  field(44, `${container}.Privileges.NoNewPrivileges`),
  field(44, `${container}.Healthcheck.StartInterval`),
  field(46, `${container}.OomScoreAdj`),
  field(46, `${container}.Mounts.*.TmpfsOptions.Options`),
];

const initFields: readonly VersionedField[] = [
  field(39, 'DefaultAddrPool'),
  field(39, 'SubnetSize'),
  field(40, 'DataPathPort'),
];

/** A body with only the fields of its API version, and a warning for each dropped field. */
export interface VersionedBody {
  readonly body: unknown;
  readonly ignored: readonly string[];
}

/** Drops the fields of a service spec that API 1.`minor` lacks. */
export function serviceForVersion(body: unknown, minor: number): VersionedBody {
  return withoutLaterFields(body, serviceFields, minor);
}

/** Drops the fields of the body of POST /swarm/init that API 1.`minor` lacks. */
export function initForVersion(body: unknown, minor: number): VersionedBody {
  return withoutLaterFields(body, initFields, minor);
}

const templatingMinor = 37;

/** Templating of secrets and configs came with API 1.37; Docker refuses it in earlier versions. */
export function refuseEarlyTemplating(what: 'secret' | 'config', templating: unknown, minor: number): void {
  if (templating === undefined || minor >= templatingMinor) return;
  const message = `${what} templating is not supported on the specified API version: 1.${minor}`;
  throw new ShoalError('invalid-argument', message);
}

function withoutLaterFields(body: unknown, fields: readonly VersionedField[], minor: number): VersionedBody {
  const ignored: string[] = [];
  let rest = body;
  for (const { since, path } of fields) {
    if (since <= minor) continue;
    const reduced = without(rest, path);
    if (reduced === rest) continue;
    rest = reduced;
    ignored.push(
      `${path.join('.')} is ignored: it requires API 1.${since}, and this request uses API 1.${minor}`,
    );
  }
  return { body: rest, ignored };
}

/** Returns a copy of `value` without the field at `path`, or `value` itself if it has no such field. */
function without(value: unknown, path: FieldPath): unknown {
  const [step, ...rest] = path;
  if (typeof value !== 'object' || value === null || step === undefined) return value;
  if (step === '*') {
    if (!Array.isArray(value)) return value;
    const items = value.map((item) => without(item, rest));
    return items.some((item, index) => item !== value[index]) ? items : value;
  }
  const fields = value as Record<string, unknown>;
  const key = Object.keys(fields).find((name) => name.toLowerCase() === step.toLowerCase());
  if (key === undefined || fields[key] === undefined || fields[key] === null) return value;
  if (rest.length === 0) {
    const { [key]: _dropped, ...kept } = fields;
    return kept;
  }
  const inner = without(fields[key], rest);
  return inner === fields[key] ? value : { ...fields, [key]: inner };
}
