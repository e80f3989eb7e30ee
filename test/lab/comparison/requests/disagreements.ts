/** Compares the responses of both clusters to one step. Pure. */
import { isObject } from './bodies.ts';
import { type Side, toJson } from './side.ts';
import type { Exchange, Step } from './steps.ts';
import { maps } from './variations.ts';

/** The fields that a client has set. Addresses, times and versions are the cluster's own. */
const compared = {
  service: ['ID', 'Spec', 'PreviousSpec'],
  network: ['Id', 'Name', 'Driver', 'Scope', 'Attachable', 'Internal', 'Ingress', 'EnableIPv6', 'Labels'],
  secret: ['ID', 'Spec'],
  config: ['ID', 'Spec'],
  node: ['ID', 'Spec'],
};

/** Docker's clients can tell an empty value of these fields from a missing one. */
const pointers = /\.(Init|StopGracePeriod|RestartPolicy\.Delay|Replicas|Global|GlobalJob)$/;

/** Maps the path of each value to its JSON text. */
function valuesOf(value: unknown, side: Side, path: string): [string, string][] {
  if (Array.isArray(value)) return value.flatMap((item, at) => valuesOf(item, side, `${path}[${at}]`));
  const isEmpty = isObject(value) ? Object.keys(value).length === 0 : !value;
  const isSignificant =
    pointers.test(path) || (value === '' && path.endsWith(']')) || maps.has(path.split('.').at(-2)!);
  if (isEmpty && (!isSignificant || value === null || value === undefined)) return [];
  if (isEmpty || !isObject(value))
    return [[path, toJson(typeof value === 'string' ? side.named(value) : value)]];
  return Object.entries(value).flatMap(([name, field]) => valuesOf(field, side, `${path}.${name}`));
}

/** Of a service's two fields for networks, only the one that takes effect is compared. */
function withOwnNetworks(spec: unknown): unknown {
  if (!isObject(spec) || !isObject(spec.TaskTemplate)) return spec;
  const { Networks: deprecated, TaskTemplate, ...rest } = spec;
  const Networks = (TaskTemplate.Networks as unknown[] | undefined)?.length
    ? TaskTemplate.Networks
    : deprecated;
  return { ...rest, TaskTemplate: { ...TaskTemplate, Networks } };
}

function readBack({ title, kind }: Step, { response: { body }, side }: Result): Map<string, string> {
  if (title.startsWith('inspect'))
    return new Map(compared[kind].flatMap((field) => valuesOf(withOwnNetworks(body[field]), side, field)));
  if (!title.startsWith('list')) return new Map();
  // The engines' own networks have no name here.
  const ids = (body as { ID?: string; Id?: string }[]).map(({ ID, Id }) => ID ?? Id!);
  return new Map(ids.filter((id) => side.named(id) !== id).map((id) => [side.named(id), 'listed']));
}

export interface Result extends Exchange {
  readonly side: Side;
}

export function disagreements(step: Step, swarm: Result, shoal: Result): string[] {
  const line = (what: string, theirs = 'nothing', ours = 'nothing') =>
    `${step.title}: ${what}: Swarm has ${theirs}, and Shoal ${ours} (${decodeURIComponent(shoal.request.path)})`;
  const statusOf = ({ response: { status, body } }: Result) => `${status} ${body?.message ?? ''}`.trim();
  if (swarm.response.status !== shoal.response.status)
    return [line('status', statusOf(swarm), statusOf(shoal))];
  if (swarm.response.status >= 300) return [];
  const [theirs, ours] = [readBack(step, swarm), readBack(step, shoal)];
  return [...new Set([...theirs.keys(), ...ours.keys()])]
    .filter((path) => theirs.get(path) !== ours.get(path))
    .map((path) => line(path, theirs.get(path), ours.get(path)));
}
