// biome-ignore-all lint/suspicious/noTemplateCurlyInString: variables of compose files, not of this one
/** The `deploy` section of generated services, and their ports. */
import * as fc from 'fast-check';
import { cpus, dictionary, duration, map, number, pick, size, small, some, text, words } from './scalars.ts';
import type { Node } from './yaml-text.ts';

/** Generates `{NAME: value}` or `[NAME=value]`. */
export function assignments(values: fc.Arbitrary<string> = fc.oneof(text, number)): fc.Arbitrary<Node> {
  const names = ['A', 'B', 'com.example.name', 'TAG', 'EMPTY', 'UNSET'];
  const name = pick(...names);
  const item = fc.oneof(
    name,
    fc.tuple(name, pick('x', '', '1', 'a=b', ' "q"', '${TAG}')).map(([a, b]) => `${a}=${b}`),
  );
  return fc.oneof(
    dictionary(name, values),
    fc.uniqueArray(
      item.map((one) => JSON.stringify(one)),
      { maxLength: 3 },
    ),
  );
}

const updates = some({
  parallelism: small,
  delay: duration,
  failure_action: pick('continue', 'pause'),
  monitor: duration,
  max_failure_ratio: pick('0', '0.5', '1', '.25', '1e-1', '0.0001'),
  order: pick('start-first', 'stop-first', '"stop-first"'),
});

const genericResources = fc.array(
  map({
    discrete_resource_spec: map({ kind: pick('gpu', 'disk'), value: pick('1', '2', '0x3') }),
  }),
  { maxLength: 2 },
);

const mode = fc.oneof(
  some({
    mode: pick('replicated', '"replicated"'),
    replicas: small,
    update_config: updates,
    rollback_config: updates,
  }),
  some({ mode: pick('replicated-job'), replicas: small }),
  map({ mode: pick('global', 'global-job') }),
);

const others = some({
  endpoint_mode: pick('vip', 'VIP', '"vip"'),
  labels: assignments(),
  resources: some({
    limits: some({ cpus, memory: size, pids: words('0 100 0x10') }),
    reservations: some({ cpus, memory: size, generic_resources: genericResources }),
  }),
  restart_policy: some({
    condition: pick('none', 'on-failure', 'any'),
    delay: duration,
    max_attempts: small,
    window: duration,
  }),
  placement: some({
    constraints: fc.array(pick('node.role == manager', '"node.labels.disk==ssd"', 'node.hostname != a'), {
      maxLength: 2,
    }),
    preferences: fc.array(map({ spread: pick('node.labels.zone', 'node.labels.rack') }), { maxLength: 2 }),
    max_replicas_per_node: small,
  }),
});

export const deploySection: fc.Arbitrary<Node> = fc
  .tuple(mode, others)
  .map(([a, b]) => Object.assign({}, a, b) as Node);

const longPort = map(
  { target: pick('80', '0x50', '${NUMBER}') },
  {
    published: pick('8080', '0', '443', '"${NUMBER}"'),
    protocol: pick('tcp', 'udp', 'sctp'),
    mode: pick('host', 'ingress'),
  },
);

const shortPort = words(
  '80 "80" 8080:80 "8080:80" "53:53/udp" "3000-3002:4000-4002" "9000-9001" 443 "127.0.0.1:81:80" "${NUMBER}:80" 0x1BB',
  '"80/tcp" "[::1]:82:80" 5000-5001:80 "0:80" 22:22 "8000-8009:80" 8080:80/TCP "::80" ":80"',
);

export const ports: fc.Arbitrary<Node> = fc.array(fc.oneof(shortPort, longPort), { maxLength: 3 });
