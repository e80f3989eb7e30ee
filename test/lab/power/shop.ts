/** A Compose project with PostgreSQL, on three managers with their own kernels and DRBD. */
import assert from 'node:assert/strict';
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import type { InspectedVolume } from '../../../proto/api/volumes.ts';
import { composeProgram } from '../../cli/compose/plugin.ts';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { clientOf, formCluster, isReady, nodesSeenBy } from '../cluster.ts';
import { realImage } from '../images/real-images.ts';
import { type Lab, type LabHost, repositoryRoot, waitFor } from '../lab.ts';
import { labWithOwnKernels, ownKernelsMissing } from './own-kernels.ts';

export const patienceMs = 180_000;
export const dataVolume = 'shop_db';
const drbdPackage = join(repositoryRoot, 'deploy/engine/drbd');

/** The small headroom keeps the first copy short. */
const composeFile = `services:
  db:
    image: postgres:lab
    restart: unless-stopped
    ports: ["5432:5432"]
    volumes: ["db:/var/lib/postgresql/data"]
    deploy: { labels: { shoal.volume.headroom: 100m } }
volumes:
  db: {}
`;

export function shopMissing(): string | undefined {
  return (
    ownKernelsMissing() ??
    ([drbdPackage, composeProgram].every(existsSync) ? undefined : 'run deploy/setup.sh test')
  );
}

export function installDrbd(host: LabHost): Promise<unknown> {
  const script = `cp -a ${drbdPackage}/sbin/. /sbin; cp -a ${drbdPackage}/lib/drbd /lib; mkdir -p /var/lib/drbd; sync`;
  return host.exec('sh', '-ec', script);
}

const diskOf = (host: LabHost) => join(host.dataDir, '../disk');
const copyDisk = (from: string, to: string) => promisify(execFile)('cp', ['--sparse=always', from, to]);

export class Shop {
  readonly lab: Lab;
  /** The rows whose insertion was acknowledged, with the time. */
  readonly acknowledged = new Map<number, number>();
  /** The hosts that are off or cut off. */
  readonly away = new Set<LabHost>();
  readonly off = new Set<LabHost>();
  #writer: ChildProcess | undefined;
  #renames = 0;
  #uploadsCheckedAtMs = 0;

  constructor(lab: Lab) {
    this.lab = lab;
  }

  /** Boots the hosts and forms the cluster. `prepare` runs for each host before its daemon starts. */
  static async up(
    name: string,
    prepare: (host: LabHost) => Promise<unknown> = installDrbd,
    environment: NodeJS.ProcessEnv = {},
  ): Promise<Shop> {
    const [lab, image] = await Promise.all([labWithOwnKernels(3, name, environment), realImage('postgres')]);
    await Promise.all([lab.script('image', 'postgres:lab', image), ...lab.hosts.map(prepare)]);
    await formCluster(lab, 3);
    return new Shop(lab);
  }

  get manager(): LabHost {
    return this.lab.hosts.find((host) => !this.away.has(host))!;
  }

  /** The project's directory. */
  get folder(): string {
    return `/var/lib/${this.lab.name}/shop`;
  }

  /** Returns the host of a node's name, which may come from `rename`. */
  hostNamed(nodeName: string): LabHost {
    return this.lab.hosts.find(({ name }) => name === nodeName.split('-')[0])!;
  }

  /** Gives the host a name that it has never had. A reboot brings back the first name. */
  async rename(host: LabHost): Promise<void> {
    await host.exec('hostname', `${host.name}-name${++this.#renames}`);
  }

  async compose(...words: string[]): Promise<void> {
    writeFiles(this.folder, { 'compose.yaml': composeFile });
    const { status, stderr } = await shoalCompose(this.manager.shoalSocket, this.folder, words);
    assert.equal(status, 0, stderr);
  }

  async deploy(...flags: string[]): Promise<void> {
    await this.compose('up', '-d', '--no-resolve-image', ...flags);
    await this.sql('create table if not exists rows (id bigint primary key)');
    // The image's initdb doesn't flush.
    await this.inDatabase('sync', '-f', '/var/lib/postgresql/data');
  }

  volume(name = dataVolume): Promise<InspectedVolume> {
    return clientOf(this.manager).get<InspectedVolume>(`/swarm/volumes/${name}`);
  }

  /** Returns the hosts of the primary and the secondary, and the third host. */
  async roles(): Promise<[LabHost, LabHost, LabHost]> {
    const { Node, Mirrors = [] } = await this.volume();
    const copies = [Node, ...Mirrors.map((one) => one.Node)].map((name) => this.hostNamed(name));
    return [...new Set([...copies, ...this.lab.hosts])] as [LabHost, LabHost, LabHost];
  }

  leader(): Promise<LabHost> {
    return waitFor('a leader', patienceMs, async () => {
      const leader = (await nodesSeenBy(this.manager)).find((node) => node.ManagerStatus?.Leader);
      return leader && this.hostNamed(leader.Description.Hostname);
    });
  }

  /** Runs a command in the database's container, and repeats it until it succeeds. */
  inDatabase(...command: string[]): Promise<string> {
    return waitFor(`${command[0]} in the database`, patienceMs, async () => {
      const [primary] = await this.roles();
      const id = (await primary.engine('ps', '-q', '--filter', `volume=${dataVolume}`)).stdout.trim();
      return (await primary.engine('exec', id, ...command)).stdout.trim();
    });
  }

  sql(query: string): Promise<string> {
    return this.inDatabase('psql', '-h', '127.0.0.1', '-Atc', query);
  }

  /** Starts a client that inserts rows through every host. */
  startWriting(): void {
    const first = String(Date.now() * 1_000);
    const program = [process.execPath, join(import.meta.dirname, 'row-writer.js'), first];
    const words = ['exec', 'sw', ...program, ...this.lab.hosts.map(({ address }) => address)];
    this.#writer = spawn(this.lab.scriptPath, words, {
      env: this.lab.environment,
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    createInterface({ input: this.#writer.stdout! }).on('line', (line) => {
      const [row, atMs] = line.split(' ').map(Number);
      this.acknowledged.set(row!, atMs!);
    });
  }

  /** Waits until rows are acknowledged that were sent after this call. */
  async writesSucceed(): Promise<void> {
    const newest = Math.max(0, ...[...this.acknowledged.keys()].slice(-100)) + 2 * this.lab.hosts.length;
    const count = () => [...this.acknowledged.keys()].slice(-100).filter((row) => row > newest).length;
    await waitFor('writes to succeed', patienceMs, async () => count() >= 10 || this.#fail());
  }

  /** Keeps a flush in progress on the primary during `action`, and requires that all flushes end. DRBD loses one that ends while it is frozen. */
  async whileFlushing(action: () => Promise<unknown>): Promise<void> {
    const [primary] = await this.roles();
    // Each write is flushed many times, because these disks flush much faster than real ones. The third program never waits for the peer.
    const writer = `touch flushed$n; while [ -e /run/flushing ]; do [ $n = 3 ] || date >flushed$n; /bin/sync -d ${'flushed$n '.repeat(50)}; done`;
    const script = `cd "$(docker volume inspect -f '{{.Options.device}}' ${dataVolume})"; touch /run/flushing
      (for n in 1 2 3; do { ${writer}; } & done; wait; touch /run/flushed) </dev/null >/dev/null 2>&1 &`;
    await primary.exec('sh', '-ec', script);
    await action();
    await primary.exec('rm', '/run/flushing');
    await waitFor('all flushes to end', patienceMs, () => primary.exec('rm', '/run/flushed'));
  }

  async lostRows(): Promise<number[]> {
    const acknowledged = [...this.acknowledged.keys()];
    const stored = new Set((await this.sql('select id from rows')).split('\n').map(Number));
    return acknowledged.filter((row) => !stored.has(row));
  }

  /** Returns the times of the writer's files that are missing or empty, among those since the last call. */
  async lostUploads(): Promise<number[]> {
    const uploads = [...this.acknowledged].filter(
      ([row, atMs]) => row % 10 === 0 && atMs > this.#uploadsCheckedAtMs,
    );
    this.#uploadsCheckedAtMs = Date.now();
    const contents = await this.sql(
      "select encode(pg_read_binary_file(name), 'escape') from pg_ls_dir('.') name where name like 'upload-%'",
    );
    const stored = new Set(contents.split('\n').map(Number));
    return uploads.filter(([row]) => !stored.has(row)).map(([, atMs]) => atMs);
  }

  /** Waits until all nodes are ready, and the volume has two current copies. */
  async bothCurrent(name = dataVolume): Promise<void> {
    await waitFor('two current copies', patienceMs, async () => {
      const { Mirrors = [], Operation } = await this.volume(name);
      const isCurrent = Mirrors.filter(({ State }) => State === 'current').length === 2 && !Operation;
      return (isCurrent && (await nodesSeenBy(this.manager)).every(isReady)) || this.#fail(name);
    });
  }

  /** Lets DRBD compare the copies of each volume block by block, and returns the KiB that differ. */
  async differingKibibytes(): Promise<number> {
    const script = `
      state() { drbdsetup events2 --now --statistics $name; }
      wait_for_end() { while state | grep -q replication:Verify; do sleep 0.3; done; }
      for name in $(drbdsetup events2 --now | sed -n 's/^exists connection name:\\([^ ]*\\) .* role:Secondary.*/\\1/p'); do
        minor=$(state | sed -n 's/.* minor:\\([0-9]*\\).*/\\1/p')
        wait_for_end
        drbdsetup verify $minor --start=0 >&2
        wait_for_end
        dmesg | grep "drbd$minor.*Online verify" | tail -1 | grep -q 'Online verify *done'
        state | sed -n 's/.* out-of-sync:\\([0-9]*\\).*/\\1/p'
      done`;
    const outputs = await Promise.all(this.lab.hosts.map((host) => host.exec('sh', '-ec', script)));
    const counts = outputs.flatMap(({ stdout }) => stdout.match(/\d+/g) ?? []).map(Number);
    assert.ok(counts.length > 0, 'no volume has connected copies');
    return counts.reduce((sum, count) => sum + count);
  }

  /** Copies the host's disk while the host stands still, as a provider does. A later snapshot replaces this one. */
  async takeSnapshot(host: LabHost): Promise<void> {
    await this.lab.script('freeze', host.name);
    await copyDisk(diskOf(host), `${diskOf(host)}.snapshot`).finally(() =>
      this.lab.script('thaw', host.name),
    );
  }

  /** Cuts the host's power, and puts its snapshot back. */
  async restoreSnapshot(host: LabHost): Promise<void> {
    await this.powerOff(host);
    await copyDisk(`${diskOf(host)}.snapshot`, diskOf(host));
  }

  async powerOff(...hosts: LabHost[]): Promise<void> {
    for (const host of hosts) {
      this.away.add(host);
      this.off.add(host);
    }
    await this.lab.script('kill', ...hosts.map(({ name }) => name));
  }

  async powerOn(...hosts: LabHost[]): Promise<void> {
    await this.lab.script('start', ...hosts.map(({ name }) => name));
    await Promise.all(hosts.map((host) => host.startShoald()));
    for (const host of hosts) {
      this.away.delete(host);
      this.off.delete(host);
    }
  }

  async printStates(): Promise<void> {
    for (const host of this.lab.hosts.filter((one) => !this.off.has(one))) {
      // drbdsetup would hang if a step hangs in the kernel.
      const script = `cat /proc/drbd; dmesg | grep drbd | tail -60; grep volume ${host.logPath} | tail -20`;
      console.log(`${host.name}:\n${(await host.exec('sh', '-c', script)).stdout}`);
    }
  }

  async down(): Promise<void> {
    this.#writer?.kill();
    await this.lab.down();
  }

  async #fail(name = dataVolume): Promise<never> {
    const { State, Mirrors, Problem, Operation } = await this.volume(name);
    throw new Error(JSON.stringify({ State, Mirrors, Operation, Problem: Problem?.Message }));
  }
}
