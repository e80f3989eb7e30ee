/**
 * Manages the daemons of a fault run. The kernel has only one wall clock, so libfaketime gives each daemon a clock that tests can set. Daemons are
 * restarted as an operator would restart them: a manager with a damaged log joins again, and its old node is removed.
 */
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { nodesSeenBy } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';

/** The path of libfaketime; undefined when it is not installed. */
export const library = ['x86_64-linux-gnu', 'aarch64-linux-gnu']
  .map((triplet) => `/usr/lib/${triplet}/faketime/libfaketime.so.1`)
  .find((path) => existsSync(path));

/** The file with the offset of the daemon's wall clock, in libfaketime's format. */
export function clockFile(host: LabHost): string {
  return join(host.dataDir, '..', 'clock');
}

/** Returns the environment that makes a daemon read its wall clock offset from the host's clock file. */
export function ownClock(host: LabHost): string[] {
  return [
    `LD_PRELOAD=${library}`,
    `FAKETIME_TIMESTAMP_FILE=${clockFile(host)}`,
    'FAKETIME_NO_CACHE=1',
    'FAKETIME_DONT_FAKE_MONOTONIC=1',
  ];
}

export class Daemons {
  /** One reason for each time that a manager had to join the cluster again. */
  readonly rejoined: string[] = [];
  readonly #lab: Lab;

  constructor(lab: Lab) {
    this.#lab = lab;
  }

  get canStepClocks(): boolean {
    return library !== undefined;
  }

  /** Starts the host's daemon. A daemon that refuses its log joins the cluster again. */
  async start(host: LabHost): Promise<void> {
    const from = existsSync(host.logPath) ? statSync(host.logPath).size : 0;
    try {
      await this.#launch(host);
    } catch (error) {
      const words = readFileSync(host.logPath, 'utf8').slice(from);
      const damage = /[^\n]*(is damaged|missing or damaged)[^\n]*/.exec(words)?.[0];
      if (damage === undefined) throw error;
      this.rejoined.push(`${host.name}: ${damage.slice(0, 300)}`);
      await this.#joinAnew(host);
    }
  }

  async #launch(host: LabHost): Promise<void> {
    if (!this.canStepClocks) return host.startShoald();
    writeFileSync(clockFile(host), '+0s');
    await host.startShoald({ environment: ownClock(host) });
  }

  async #joinAnew(host: LabHost): Promise<void> {
    await host.killShoald();
    const observer = this.#lab.hosts.find((other) => other !== host)!;
    for (const name of readdirSync(host.dataDir))
      rmSync(join(host.dataDir, name), { recursive: true, force: true });
    await this.#launch(host);
    const old = (await nodesSeenBy(observer)).filter((node) => node.Description.Hostname === host.name);
    const { stdout: token } = await observer.shoal('swarm', 'join-token', '-q', 'manager');
    await host.shoal('swarm', 'join', '--token', token.trim(), `${observer.address}:2377`);
    for (const { ID } of old) {
      await waitFor(`the old node of ${host.name} to be taken out`, 60_000, async () => {
        await observer.shoal('node', 'demote', ID).catch(() => {});
        await observer.shoal('node', 'rm', '--force', ID);
        return true;
      });
    }
  }
}
