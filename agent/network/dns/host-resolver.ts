/**
 * Reads the resolver settings that containers of this host get by default. In: /etc/resolv.conf, and the command line and
 * configuration file of the engine's process. Out: the settings, at most a few seconds old.
 */
import { readdir, readFile, readlink } from 'node:fs/promises';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import {
  engineConfigPath,
  engineSettings,
  overridden,
  parseResolvConf,
  type ResolverSettings,
  resolvConfPath,
} from './resolver-settings.ts';

const cacheMs = 2_000;
const resolvedStub = '127.0.0.53';
const resolvedUplinks = '/run/systemd/resolve/resolv.conf';

export class HostResolver {
  readonly #clock: Clock;
  #cached: { readonly settings: Promise<ResolverSettings>; readonly atMs: number } | undefined;
  /** The pid under which the engine's process was last found. */
  #enginePid = '';
  /** The engine's resolver settings. They are kept while the engine restarts, because containers may keep running. */
  #ofEngine: Partial<ResolverSettings> = {};

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Resolves with the settings that can be read, and never rejects. */
  settings(): Promise<ResolverSettings> {
    const atMs = this.#clock.monotonicMs();
    if (this.#cached === undefined || atMs - this.#cached.atMs >= cacheMs) {
      this.#cached = { settings: this.#read(), atMs };
    }
    return this.#cached.settings;
  }

  /** Returns the first server that the engine asks from inside a container. Behind the stub of systemd-resolved, that is the stub's own first server. */
  async firstUpstream(): Promise<string | undefined> {
    const [first] = (await this.settings()).nameservers;
    return first === resolvedStub ? parseResolvConf(await textOf(resolvedUplinks)).nameservers[0] : first;
  }

  async #read(): Promise<ResolverSettings> {
    if (await this.#findEngine()) {
      const commandLine = (await textOf(`/proc/${this.#enginePid}/cmdline`)).split('\0');
      // The file is read through the engine's root directory, because this daemon may run in a container.
      const config = await textOf(`/proc/${this.#enginePid}/root/${engineConfigPath(commandLine)}`);
      this.#ofEngine = engineSettings(commandLine, config);
    }
    return overridden(parseResolvConf(await textOf(resolvConfPath)), this.#ofEngine);
  }

  async #findEngine(): Promise<boolean> {
    if (await isEngine(this.#enginePid)) return true;
    const pids = (await readdir('/proc').catch(() => [])).filter((name) => /^\d+$/.test(name));
    for (const pid of pids) {
      if (!(await isEngine(pid))) continue;
      this.#enginePid = pid;
      return true;
    }
    return false;
  }
}

/** Whether `pid` is this host's engine. An engine that runs in a container is recognized by its different network namespace. */
async function isEngine(pid: string): Promise<boolean> {
  if ((await textOf(`/proc/${pid}/comm`)) !== 'dockerd\n') return false;
  const [its, own] = await Promise.all(
    [pid, 'self'].map((one) => readlink(`/proc/${one}/ns/net`).catch(() => one)),
  );
  return its === own;
}

function textOf(path: string): Promise<string> {
  return readFile(path, 'utf8').catch(() => '');
}
