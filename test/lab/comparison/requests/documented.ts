/** Recognizes the disagreements that manager/api/docker/README.md lists with their reasons. */

/** The keys are the first cells of that table. A pattern is matched against a disagreement, which ends with the request's path. */
export const documented: Readonly<Record<string, RegExp>> = {
  'a service without `EndpointSpec`': /Spec\.EndpointSpec\.Mode: Swarm has nothing, and Shoal "vip"/,
  'a secret’s or config’s file without owner or mode': /File\.(UID|GID|Mode): Swarm has nothing/,
  'an empty `Seccomp` or `AppArmor`': /(Seccomp|AppArmor)\.Mode: Swarm has "default", and Shoal nothing/,
  'a mount’s `Consistency`': /\.Consistency: Swarm has nothing/,
  '`ForceUpdate` from 2^53': /ForceUpdate: Swarm has \d+(\d{15}), and Shoal \1 /,
  'a size or limit from 2^53': /Swarm has 9223372036854775807, and Shoal 9223372036854775000 /,
  'a change of the deprecated field `Networks`': /Swarm has 501 .*networks must be migrated/,
  'a service with an unknown network': /Swarm has 500 network \S+ not found, and Shoal 4\d\d/,
  'a rollback with an invalid spec in its body': /Swarm has [45]\d\d .*rollback=previous/,
  'the filter `name` of cluster networks': /^list network: .*Swarm has nothing.*"name":.*"(on|one)"/,
  'another letter case in the name of a secret or config': /^list (secret|config): .*Shoal nothing.*"ONE"/,
  'the filters `name` and `id` of secrets or configs together':
    /^list (secret|config): .*Shoal nothing.*"name":.*"id":/,
};

export function isDocumented(disagreement: string): boolean {
  return Object.values(documented).some((pattern) => pattern.test(disagreement));
}
