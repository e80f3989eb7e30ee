// biome-ignore-all lint/suspicious/noTemplateCurlyInString: variables of compose files, not of this one
/** Lists the intended differences between our compiler and the docker CLI 28. manager/api/docker/README.md has the same list. */
import type { Difference } from './differences.ts';
import { environment } from './generator/scalars.ts';

export interface KnownDifference {
  /** The affected part of a compose file. */
  readonly what: string;
  readonly reason: string;
  /** Deployments that show the difference. The files of a deployment are separated by `---`. */
  readonly examples: readonly string[];
  /** Returns whether this entry explains a difference. The function is omitted when generated files never contain the affected feature. */
  readonly explains?: (difference: Difference, files: readonly unknown[]) => boolean;
}

const service = (...keys: string[]) => `services: {a: {image: x, ${keys.join(', ')}}}`;

/** Errors with which the docker CLI refuses files that our compiler accepts. */
const typeFaults = [
  / must be an? ((string|number|integer|boolean|list|mapping|null)(, | or |$))+/,
  / must be unique$/,
  /Does not match format 'ports'/,
  /got unconvertible type|invalid type \S+ for /,
  /^panic: interface conversion/,
  /json: unsupported value/,
  /cannot decode !!\w+/,
  /cannot unmarshal/,
  /strconv\.(Atoi|ParseInt)/,
  /unsupported Compose file version|version mismatched/,
];

/** Whether only our compiler refuses the files, and only for a reason that matches `reason`. */
function isRefusedFor(reason: RegExp, { field, shoal }: Difference): boolean {
  const lines = String(shoal).split('\n');
  return field === 'refused' && lines.every((line) => reason.test(line));
}

/** The period in nanoseconds that applies when `monitor` is missing or 0. */
const defaultMonitor = 5e9;

/** The entries have the same order as in manager/api/docker/README.md. */
export const knownDifferences: readonly KnownDifference[] = [
  {
    what: 'a value of another type, such as a number in quotes; an item that a list has twice',
    reason: 'the meaning is clear',
    examples: [service('deploy: {replicas: "2"}'), service('user: 7'), service('dns: [1.1.1.1, 1.1.1.1]')],
    explains: ({ field, docker }) =>
      field === 'refused' && typeFaults.some((fault) => fault.test(String(docker).replace('refused: ', ''))),
  },
  {
    what: '`false`, 0 or an empty value in a later file',
    reason: 'Docker keeps the value of the earlier file',
    examples: [`${service('tty: true')}\n---\n${service('tty: false')}`],
    explains: ({ field, docker, shoal }, files) => {
      const isCommand = /ContainerSpec\.(Args|Command)$/.test(field);
      const isEmpty = !shoal || (field.endsWith('Monitor') && shoal === defaultMonitor);
      return (
        files.length > 1 &&
        field !== 'refused' &&
        isEmpty &&
        (isCommand || typeof docker !== 'object') &&
        docker !== undefined
      );
    },
  },
  {
    what: 'a fault in a value that a later file replaces',
    reason: 'it has no effect; Docker refuses it',
    examples: [`${service(`command: "it's"`)}\n---\n${service('command: a')}`],
    explains: ({ field, shoal }, files) => files.length > 1 && field === 'refused' && shoal === '',
  },
  {
    what: 'a port with a host address',
    reason: 'it answers only on that address; Docker warns and publishes it on all addresses',
    examples: [service('ports: ["127.0.0.1:81:80"]')],
    explains: (difference, files) =>
      difference.field === 'Labels.shoal.publish-addresses' ||
      // The same published port may be listed for several addresses.
      (difference.field === 'refused' &&
        /duplicate published ports/.test(String(difference.docker)) &&
        JSON.stringify(files).includes('127.0.0.1')),
  },
  {
    what: 'ports of a service in several files',
    reason: 'Docker keeps one port for each published number, so 53/udp is lost beside 53/tcp',
    examples: [`${service('ports: ["53:53", "53:53/udp"]')}\n---\n${service('tty: true')}`],
    explains: ({ field, docker, shoal }, files) => {
      if (files.length < 2) return false;
      if (field === 'refused') return /duplicate published ports/.test(String(shoal));
      const all = (shoal ?? []) as readonly unknown[];
      const has = (port: unknown) => all.some((other) => JSON.stringify(other) === JSON.stringify(port));
      return field === 'EndpointSpec.Ports' && ((docker ?? []) as readonly unknown[]).every(has);
    },
  },
  {
    what: 'an invalid port among those that Docker loses',
    reason: 'refused, since it would be published',
    examples: [`${service('ports: [{target: 1, protocol: a}, 2]')}\n---\n${service('tty: true')}`],
    // Docker loses this port. If Docker had sent the port, the managers would have refused it.
    explains: (difference, files) =>
      files.length > 1 &&
      isRefusedFor(/\.ports\[\d+\]\.\w+: (must be one of|\d+ is not a valid port)/, difference),
  },
  {
    what: '`healthcheck` of a service in several files',
    reason: 'the later `test` counts; Docker joins both to one command',
    examples: [
      `${service('healthcheck: {test: [CMD, a]}')}\n---\n${service('healthcheck: {test: [CMD, b]}')}`,
    ],
    explains: ({ field, docker, shoal }, files) => {
      if (field === 'refused') return files.length > 1 && /test and disable/.test(String(docker));
      if (files.length < 2 || !field.endsWith('Healthcheck')) return false;
      const [ofDocker, own] = [docker, shoal ?? {}] as Record<string, unknown>[];
      // Docker also ignores `disable: false` and values of 0 in a later file's health check.
      if (JSON.stringify(ofDocker!.Test) === '["NONE"]') return true;
      const isKept = (key: string) =>
        key === 'Test' || own![key] === undefined || own![key] === ofDocker![key];
      return Object.keys({ ...ofDocker, ...own }).every(isKept);
    },
  },
  {
    what: 'log options that only a later file has; aliases and options of a network of a service in several files',
    reason: 'they are merged; Docker drops some of them',
    examples: [
      `${service('logging: {driver: syslog}')}\n---\n${service('logging: {options: {tag: a}}')}`,
      `${service('networks: {default: {aliases: [b]}}')}\n---\n${service('networks: {default: {aliases: [c]}}')}`,
    ],
    explains: ({ field, docker }, files) =>
      files.length > 1 &&
      (field === 'TaskTemplate.Networks' ||
        (field.startsWith('TaskTemplate.LogDriver') && docker === undefined)),
  },
  {
    what: 'a network, volume, secret or config that several files define',
    reason: 'its keys are merged as those of a service; Docker takes the last definition whole',
    examples: [
      `${service('volumes: ["v:/v"]')}\nvolumes: {v: {labels: {a: b}}}\n---\nservices: {}\nvolumes: {v: {name: w}}`,
    ],
  },
  {
    what: '`NAME=` in an environment, with NAME set where you deploy',
    reason: 'it stays empty; Docker takes your value. Write `NAME` for that',
    examples: [service('environment: ["TAG="]')],
    explains: ({ field, docker, shoal }) => {
      if (!field.endsWith('ContainerSpec.Env') || !Array.isArray(shoal) || !Array.isArray(docker))
        return false;
      const isSame = (name: string) =>
        shoal.some((own: string) => own === name || own === `${name.split('=')[0]}=`);
      return docker.length === shoal.length && (docker as string[]).every(isSame);
    },
  },
  {
    what: '`$NAME-text` and `$NAME?text` without braces',
    reason: 'the text stays; Docker reads a default or a message and drops it',
    examples: ['services: {a: {image: "x:$TAG-alpine"}}'],
  },
  {
    what: '`${NAME:+text}`, and a variable in the default of another',
    reason: 'read as docker compose does; Docker refuses the first and does not replace the second',
    examples: [
      service('user: "${TAG:+x}"'),
      service('user: "${UNSET:-${TAG}}"'),
      service('deploy: {resources: {limits: {cpus: "${UNSET:-${TAG}}"}}}'),
      service('labels: ["${UNSET:-${TAG}}"]'),
    ],
    explains: ({ field, docker }, files) => {
      if (field === 'refused' && /invalid interpolation .*:\+/.test(String(docker))) return true;
      if (!JSON.stringify(files).includes('${UNSET:-${TAG}}')) return false;
      // When the variable is a label's name, each client produces a different field.
      const isName = field.endsWith('.${TAG}') || field.endsWith(`.${environment.TAG}`);
      return isName || (JSON.stringify(docker)?.includes('${TAG}') ?? false);
    },
  },
  {
    what: 'a backslash in double quotes in a command (`"a\\.b"`)',
    reason: 'it stays, as in a shell; Docker drops it',
    examples: [service(`command: 'grep "a\\.b"'`)],
  },
  {
    what: 'dates without quotes in an environment or a label, and numbers in `extra_hosts`',
    reason: 'they stay as written; Docker writes `2024-01-02 00:00:00 +0000 UTC` and `%!s(int=7)`',
    examples: [service('environment: {DAY: 2024-01-02}')],
    explains: ({ docker }) => /\+0000 UTC|%!s\(/.test(JSON.stringify(docker) ?? ''),
  },
  {
    what: '`driver`, `driver_opts` and `labels` of an external volume, `name` beside `external.name`',
    reason: 'ignored with a warning; Docker refuses them',
    examples: [`${service('volumes: ["v:/v"]')}\nvolumes: {v: {external: true, driver: local}}`],
    explains: ({ field, docker }) =>
      field === 'refused' && /external.* conflict|^refused: conflicting/.test(String(docker)),
  },
  {
    what: 'an item of `extra_hosts` without an address',
    reason: 'refused; Docker leaves it out',
    examples: [service('extra_hosts: [a]')],
    explains: ({ field, shoal }) =>
      field === 'refused' && /extra_hosts.* write name:address/.test(String(shoal)),
  },
  {
    what: 'an unknown key under `external`',
    reason:
      'refused, since a misspelled `name` would select another object; Docker ignores it in secrets and configs',
    examples: [`${service('tty: true')}\nconfigs: {outside: {external: {nmae: other}}}`],
    explains: (difference) => isRefusedFor(/ (secrets|configs)\.\w+\.external\.\w+: unknown key/, difference),
  },
  {
    what: 'a number of 2^53 or more, a fraction in `retries` or a generic resource',
    reason: 'refused; Docker sends another number, or none',
    examples: [
      service('oom_score_adj: 1e23'),
      service('healthcheck: {retries: 1.5}'),
      service(
        'deploy: {resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: a, value: 1.5}}]}}}',
      ),
    ],
    explains: (difference) =>
      isRefusedFor(
        /: is too large: use a smaller number$|(_spec\.value|\.retries): must be a whole number$/,
        difference,
      ),
  },
  {
    what: '`cpus` in hexadecimal',
    reason: 'refused as a likely typing error; Docker reads "0x5" as 5',
    examples: [service('deploy: {resources: {limits: {cpus: "0x5"}}}')],
    explains: (difference) => isRefusedFor(/invalid number of CPUs "0x/, difference),
  },
  {
    what: 'files without services',
    reason: 'refused; Docker deploys nothing',
    examples: ['networks: {a: }'],
  },
  {
    what: '`oom_score_adj`, `tmpfs`, `mode` of a tmpfs mount',
    reason: 'they have an effect; the docker CLI 28 does not send them',
    examples: [service('oom_score_adj: 5'), service('tmpfs: /t')],
    explains: ({ field, docker }) => /(OomScoreAdj|Mounts)$/.test(field) && docker === undefined,
  },
];

/** Returns the entry that explains a difference; undefined when the difference is a bug. */
export function explanationOf(
  difference: Difference,
  files: readonly unknown[],
): KnownDifference | undefined {
  return knownDifferences.find(({ explains }) => explains?.(difference, files));
}
