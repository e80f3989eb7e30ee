/**
 * Finds the requests and streams that are still open to servers that get no new requests, in all of HAProxy's workers. In: the wanted backends.
 * Out: the addresses for the leader, which delays a task's stop while the task has requests in progress.
 * Nothing here may run during a reload, because HAProxy 3.2 never answers a command that its master relays meanwhile.
 */
import { inBatches, parseBusyServers, parseRequestCount, parseSessions } from './haproxy-commands.ts';
import type { HaproxyProcess } from './haproxy-process.ts';
import { addressOfServer, type Backend } from './route-table.ts';

export class OpenSessions {
  readonly #process: HaproxyProcess;
  /** The BACKEND/SERVER of the servers with requests in progress. Endless streams don't count. */
  busy: readonly string[] = [];
  /** The servers with requests or streams. */
  connected: readonly string[] = [];

  constructor(process: HaproxyProcess) {
    this.#process = process;
  }

  async read(backends: readonly Backend[]): Promise<void> {
    const wanted = new Set(backends.flatMap(({ servers }) => [...servers.keys()]));
    const [busy, connected]: [string[], string[]] = [[], []];
    for (const pid of [undefined, ...(await this.#replacedWorkers())]) {
      const ask = (command: string) =>
        pid === undefined ? this.#process.ask(command) : this.#process.askReplaced(pid, command);
      for (const id of parseBusyServers(await ask('show servers conn'))) {
        const [backend, server = ''] = id.split('/');
        if (wanted.has(server) || backend === 'successor') continue;
        connected.push(id);
        // A connection with HTTP/2 carries many requests, so only the statistics have their number.
        const [statistics, streams] = [
          await ask(`show stat ${backend} 4 -1`),
          await ask(`show table streams key ${id}`),
        ];
        if (parseRequestCount(server, statistics, streams) > 0) busy.push(id);
      }
    }
    [this.busy, this.connected] = [busy, connected];
  }

  /** A replaced worker refuses commands for its servers, so its sessions are ended one by one. */
  async endInReplacedWorkers(addresses: ReadonlySet<string>): Promise<void> {
    for (const pid of await this.#replacedWorkers()) {
      const sessions = parseSessions(await this.#process.askReplaced(pid, 'show sess'));
      const commands = sessions
        .filter(({ server }) => addresses.has(addressOfServer(server)))
        .map(({ id }) => ({ text: `shutdown session ${id}` }));
      for (const { text } of inBatches(commands)) await this.#process.askReplaced(pid, text);
    }
  }

  async #replacedWorkers(): Promise<number[]> {
    return (await this.#process.workerPids()).slice(1);
  }
}
