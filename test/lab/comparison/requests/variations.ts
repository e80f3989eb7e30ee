/** Rewrites a body as careless clients write it. */
import { isObject } from './bodies.ts';
import type { Choices } from './choices.ts';

/** The keys of these fields are data. */
export const maps = new Set(['Labels', 'Options', 'Sysctls', 'DriverOpts']);
const words = new Set([
  'Type',
  'Protocol',
  'PublishMode',
  'Condition',
  'Propagation',
  'Order',
  'FailureAction',
  'Role',
  'Availability',
]);
/** From Portainer, AngularJS, CapRover, dockerode and the examples of old API versions. */
const unknownFields = [
  { registryId: 0 },
  { $$hashKey: 'object:1' },
  { Reservation: { MemoryBytes: 104_857_600 } },
  { Id: 'x', version: 3 },
  { ExposedPorts: [{ Protocol: 'tcp', Port: 80 }] },
  { Unset: null },
];

export function varied(value: unknown, choices: Choices, field = ''): unknown {
  if (typeof value === 'string' && words.has(field) && choices.oneIn(12)) return value.toUpperCase();
  if (Array.isArray(value)) return value.map((item, at) => varied(item, choices.at(at)));
  if (!isObject(value) || maps.has(field)) return value;
  const fields = Object.entries(value).map(([name, inner]) => [
    spelled(name, choices.at(`case of ${name}`)),
    varied(inner, choices.at(name), name),
  ]);
  const more = choices.at('has more').oneIn(6) ? choices.at('more').among(unknownFields) : {};
  return { ...more, ...Object.fromEntries(fields) };
}

function spelled(name: string, choices: Choices): string {
  const camelCase = name[0]!.toLowerCase() + name.slice(1);
  return choices.among([name, name, name, camelCase, name.toLowerCase(), name.toUpperCase()]);
}
