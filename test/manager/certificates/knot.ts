/** Configures Debian's name server knot for one zone, and runs it on loopback. */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { waitFor } from '../../cli/clusters/daemon.ts';

export const knotd = '/usr/sbin/knotd';
const keyValue = Buffer.from('the key that allows updates').toString('base64');
/** The TSIG key that allows updates, as the command `key` of knsupdate takes it. */
export const updateKey = `hmac-sha256:hook ${keyValue}`;

/** `listen` is ADDRESS@PORT, and `records` are the zone file's lines after the SOA record. Returns the configuration's path. */
export function writeKnotConfig(
  folder: string,
  listen: string,
  zone: string,
  records: readonly string[],
): string {
  mkdirSync(folder, { recursive: true });
  const [config, zoneFile] = [join(folder, 'knot.conf'), join(folder, 'zone')];
  writeFileSync(
    zoneFile,
    [`$ORIGIN ${zone}.`, '$TTL 1', '@ SOA ns1 admin 1 60 60 60 1', ...records, ''].join('\n'),
  );
  const sections = [
    `server:\n  rundir: ${folder}\n  listen: ${listen}\n  udp-workers: 1\n  tcp-workers: 1\n  background-workers: 1`,
    `database:\n  storage: ${folder}`,
    `key:\n  - id: hook\n    algorithm: hmac-sha256\n    secret: ${keyValue}`,
    'acl:\n  - id: hook\n    key: hook\n    action: update',
    `zone:\n  - domain: ${zone}\n    file: ${zoneFile}\n    acl: hook\n    journal-content: none\n    zonefile-sync: -1`,
  ];
  writeFileSync(config, `${sections.join('\n')}\n`);
  return config;
}

export class Knot {
  readonly #folder = mkdtempSync(join(tmpdir(), 'shoal-knot-'));
  readonly #target: string;
  readonly #resolver = new Resolver({ timeout: 1_000 });
  readonly #process: ChildProcess;

  private constructor(address: string, port: number, zone: string, records: readonly string[]) {
    this.#target = `server ${address} ${port}\nkey ${updateKey}\nzone ${zone}.`;
    this.#resolver.setServers([`${address}:${port}`]);
    const config = writeKnotConfig(this.#folder, `${address}@${port}`, zone, records);
    this.#process = spawn(knotd, ['-c', config], { stdio: 'ignore' });
  }

  static async start(address: string, port: number, zone: string, records: readonly string[]): Promise<Knot> {
    const knot = new Knot(address, port, zone, records);
    const answers = () => knot.#resolver.resolveSoa(zone).then(Boolean, () => false);
    await waitFor(`knot on ${address}`, 20_000, answers).catch(async (error: unknown) => {
      await knot.stop();
      throw error;
    });
    return knot;
  }

  async update(action: 'add' | 'del', name: string, value: string): Promise<void> {
    const running = promisify(execFile)('knsupdate');
    running.child.stdin!.end(`${this.#target}\nupdate ${action} ${name}. 1 TXT "${value}"\nsend\n`);
    await running;
  }

  async values(name: string): Promise<string[]> {
    const records = await this.#resolver.resolveTxt(name).catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOTFOUND' || error.code === 'ENODATA') return [];
      throw error;
    });
    return records.flat();
  }

  async stop(): Promise<void> {
    if (this.#process.kill('SIGKILL')) await once(this.#process, 'exit');
    rmSync(this.#folder, { recursive: true });
  }
}
