/** Names HAProxy's files, and the facts about the host that its configuration depends on. */

/** The files in HAProxy's directory. */
export const files = {
  config: 'haproxy.cfg',
  pid: 'haproxy.pid',
  masterSocket: 'master.sock',
  workerSocket: 'worker.sock',
  certificates: 'certificates.list',
  /** The directory of the private keys and the allowed subnets, which HAProxy needs only while it loads its configuration. */
  transient: 'keys',
  chroot: 'empty',
  routes: 'routes.map',
  /** The routes of the hosts that have both a restricted route and another route, in lower case. */
  guards: 'guards.map',
  script: 'routes.lua',
  /** This map gets an entry when HAProxy is shutting down, as opposed to reloading. */
  ending: 'ending.map',
  memoryLimits: 'memory.map',
  keptErrors: 'errors.json',
  /** This file exists once HAProxy has had traffic with a task that is far away. */
  distantTasks: 'distant-tasks',
} as const;

/** The maps that change without a reload. */
export const liveMaps = [
  'secure.map',
  'challenges.map',
  'trusted.map',
  'waits.map',
  'services.map',
  'impaired.map',
] as const;
export type LiveMaps = Readonly<Record<(typeof liveMaps)[number], ReadonlyMap<string, string>>>;

/** The addresses and ports on which HAProxy listens. */
export interface Listeners {
  readonly httpPort: number;
  readonly httpsPort: number;
  /** The addresses to listen on. Addresses of a family that the host lacks are left out. */
  readonly addresses: readonly string[];
}

export interface HostSettings extends Listeners {
  readonly folder: string;
  readonly user: { readonly uid: number; readonly gid: number };
  readonly threads: number;
  /** A value that changes when the HAProxy package is upgraded, which triggers a reload. */
  readonly programStamp: string;
  /** 206 for HAProxy 2.6. */
  readonly version: number;
  /** Without Lua, requests can't wait for a task. */
  readonly hasLua: boolean;
  /** The memory that the visitors' connections may use. */
  readonly boundBytes: number;
  /** Whether connections to tasks need large buffers to be fast. */
  readonly hasDistantTasks: boolean;
}
