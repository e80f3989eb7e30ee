/**
 * Drops the fields that are newer than the request's API version. Pure. Docker ignores such fields too, but Shoal also sends a warning. Source: Docker's
 * API version history.
 */
import { ShoalError } from '../../../proto/runtime/errors.ts';

/** Maps the path of a field to the minor version of API 1.x that introduced the field. `*` stands for every item of a list. */
type FieldVersions = Readonly<Record<string, number>>;

const container = 'TaskTemplate.ContainerSpec';

/**
 * Fields of a service spec that were introduced after API 1.25. The swap fields came with 1.52 but are not listed, because Shoal
 * accepts them with every version.
 */
const serviceFields: FieldVersions = {
  [`${container}.Sysctls`]: 40,
  [`${container}.Privileges.CredentialSpec.Config`]: 40,
  [`${container}.Configs.*.Runtime`]: 40,
  'TaskTemplate.Placement.MaxReplicas': 40,
  [`${container}.CapabilityAdd`]: 41,
  [`${container}.CapabilityDrop`]: 41,
  [`${container}.Ulimits`]: 41,
  'TaskTemplate.Resources.Limits.Pids': 41,
  'Mode.ReplicatedJob': 41,
  'Mode.GlobalJob': 41,
  [`${container}.Privileges.Seccomp`]: 44,
  [`${container}.Privileges.AppArmor`]: 44,
  [`${container}.Privileges.NoNewPrivileges`]: 44,
  [`${container}.Healthcheck.StartInterval`]: 44,
  [`${container}.OomScoreAdj`]: 46,
  [`${container}.Mounts.*.TmpfsOptions.Options`]: 46,
};

const initFields: FieldVersions = {
  DefaultAddrPool: 39,
  SubnetSize: 39,
  DataPathPort: 40,
};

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

function withoutLaterFields(body: unknown, fields: FieldVersions, minor: number): VersionedBody {
  const ignored: string[] = [];
  let rest = body;
  for (const [path, since] of Object.entries(fields)) {
    if (since <= minor) continue;
    const reduced = without(rest, path.split('.'));
    if (reduced === rest) continue;
    rest = reduced;
    ignored.push(`${path} is ignored: it requires API 1.${since}, and this request uses API 1.${minor}`);
  }
  return { body: rest, ignored };
}

/** Returns a copy of `value` without the field at `path`, or `value` itself if it has no such field. */
function without(value: unknown, path: readonly string[]): unknown {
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
