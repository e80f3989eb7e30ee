/** A Docker Swarm with autolock that runs the application of stack.yml, and a workstation from which Shoal takes it over. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { parse } from 'yaml';
import { condaPrograms, isInstalled } from '../../../conda-programs.ts';
import { type DebianHost, debianLabMissing } from '../../debian/debian-lab.ts';
import { realImage } from '../../images/real-images.ts';
import { registryAddress, startRegistry } from '../../images/registry.ts';
import { newestEngineFolders, repositoryRoot, waitFor } from '../../lab.ts';
import { SetupLab } from '../setup-lab.ts';

const run = promisify(execFile);
const folder = join(repositoryRoot, 'test/lab/setup/swarm');
const engine = process.env.SHOAL_SWARM_ENGINE ?? '26';

export const boundMs = 120_000;
export const busybox = `${registryAddress}/busybox:lab`;

/** The cluster that runs the application. */
export type System = 'swarm' | 'shoal';

/** Each value begins with a text that occurs nowhere else, so that files can be searched for it. */
export const secrets: Readonly<Record<string, Buffer>> = {
  binary: Buffer.concat([Buffer.from('binary-7f3a9c51e2'), Uint8Array.from({ length: 256 }, (_, at) => at)]),
  shop_password: Buffer.from('password-41d8be07c6\n'),
  unused: Buffer.from('unused-c92e5b6a13'),
};

/** Returns why this lab can't run on this machine; undefined when it can. */
export function swarmLabMissing(): string | undefined {
  if (!isInstalled('traefik', condaPrograms)) return 'the lab needs Traefik';
  if (engine !== '26' && !newestEngineFolders) return 'the lab needs the newest engine';
  return debianLabMissing();
}

/** The last host is the worker. At full size there are three managers, of which the third is drained. */
export class SwarmLab extends SetupLab {
  readonly manager: DebianHost;
  readonly worker: DebianHost;

  constructor(name: string, size: 'small' | 'full') {
    super(name, size === 'small' ? [[], []] : [[], [], [], []], { buildsImages: true });
    this.manager = this.hosts[0]!;
    this.worker = this.hosts.at(-1)!;
  }

  get unlockKey(): string {
    return readFileSync(join(this.sharedDir, 'unlock-key'), 'utf8').trim();
  }

  /** Runs a shell script on the first manager, in which `docker` reaches the cluster. */
  cluster(system: System, script: string): Promise<string> {
    const address = system === 'shoal' ? 'export DOCKER_HOST=unix:///run/shoal/shoal.sock\n' : '';
    return this.manager.shell(`${address}${script}`);
  }

  /** Returns the output of a shell script on each host. */
  onHosts(script: string): Promise<string[]> {
    return Promise.all(this.hosts.map((host) => host.shell(script)));
  }

  /** Returns the lines that a service has appended to a file in /srv/nfs, which no takeover touches. */
  record(file: 'writer/rows' | 'graceful/stops'): string[] {
    return readFileSync(join(this.dataDir, 'nfs', file), 'utf8')
      .split('\n')
      .slice(0, -1);
  }

  /** Returns the running container of a service that has one task. */
  async containerOf(service: string): Promise<{ host: DebianHost; id: string }> {
    const ids = await this.onHosts(`docker ps -q -f label=com.docker.swarm.service.name=${service}`);
    assert.match(ids.join(' ').trim(), /^\w+$/, `${service} must have one container`);
    const index = ids.findIndex(Boolean);
    return { host: this.hosts[index]!, id: ids[index]! };
  }

  override async up(): Promise<void> {
    await super.up();
    await this.#shareFiles();
    if (engine !== '26') await this.#installNewestEngine();
    for (const version of await this.onHosts("docker version -f '{{.Server.Version}}'"))
      assert.equal(version.split('.')[0], engine);
    await Promise.all([this.#fillRegistry(), this.#formSwarm()]);
    await this.#deploy();
  }

  async #shareFiles(): Promise<void> {
    const stack = join(this.sharedDir, 'stack');
    for (const name of ['stack.yml', 'writer.sh']) cpSync(join(folder, name), join(stack, name));
    for (const [name, value] of Object.entries(secrets)) writeFileSync(join(stack, name), value);
    for (const path of [join(folder, 'push-images.sh'), await realImage('postgres')]) this.share(path);
    this.share(join(condaPrograms, 'traefik'));
    await this.manager.shell('cd /srv/nfs; mkdir writer graceful; touch writer/rows graceful/stops');
  }

  async #installNewestEngine(): Promise<void> {
    mkdirSync(join(this.sharedDir, 'engine'));
    await run('cp', ['-a', ...newestEngineFolders!.split(':'), join(this.sharedDir, 'engine')]);
    await this.onHosts(`systemctl stop docker.socket docker containerd
      ln -sf /mnt/engine/sbin/* /usr/sbin; ln -sf /mnt/engine/bin/{containerd*,docker} /usr/bin
      systemctl start docker`);
  }

  /** Only the first manager is logged in. */
  async #fillRegistry(): Promise<void> {
    const { caCertificate, users } = await startRegistry(join(this.dataDir, 'registry'), this.enterSwitch);
    const certificates = `/etc/docker/certs.d/${registryAddress}`;
    await this.onHosts(`mkdir -p ${certificates}; echo '${caCertificate}' >${certificates}/ca.crt`);
    const { name, password, dockerConfig } = users[0]!;
    cpSync(join(dockerConfig, 'config.json'), join(this.sharedDir, 'docker-login.json'));
    await this.manager.shell(`echo ${password} | docker login -u ${name} --password-stdin ${registryAddress}
      /mnt/push-images.sh`);
  }

  async #formSwarm(): Promise<void> {
    const { manager, worker } = this;
    // The default pool would overlap the LAN.
    const key = await manager.shell(`docker swarm init --autolock --advertise-addr ${manager.address} \
      --default-addr-pool 10.20.0.0/16 >/dev/null; docker swarm unlock-key -q`);
    writeFileSync(join(this.sharedDir, 'unlock-key'), `${key}\n`);
    for (const host of this.hosts.slice(1)) await this.join(host, host === worker ? 'worker' : 'manager');
    await manager.shell(`docker node update --label-add zone=front ${manager.name}
      docker node update --label-add zone=back --label-add 'disk=fast ssd' ${worker.name}
      ${this.hosts.length > 2 ? 'docker node update --availability drain h3' : ''}
      for name in binary unused; do docker secret create --label owner=lab $name /mnt/stack/$name; done`);
  }

  async join(host: DebianHost, role: 'manager' | 'worker', flags = ''): Promise<void> {
    const token = await this.manager.shell(`docker swarm join-token -q ${role}`);
    await host.shell(`docker swarm join ${flags} --token ${token} ${this.manager.address}:2377`);
  }

  /** The database runs on the manager first, and leaves a copy without rows there. Its task stays on the worker when the constraint is removed. */
  async #deploy(): Promise<void> {
    const deploy = (file: string) =>
      this.manager.shell(`docker stack deploy --with-registry-auth -c /mnt/stack/${file} shop`);
    const stack = parse(readFileSync(join(folder, 'stack.yml'), 'utf8'));
    const { db } = stack.services;
    for (const host of [this.manager, this.worker]) {
      db.deploy.placement = { constraints: [`node.hostname == ${host.name}`] };
      writeFileSync(
        join(this.sharedDir, 'stack/earlier.yml'),
        JSON.stringify({ ...stack, services: { db } }),
      );
      await deploy('earlier.yml');
      await waitFor(`the database on ${host.name}`, boundMs, () =>
        host.shell('docker exec "$(docker ps -q -f name=shop_db)" pg_isready -h 127.0.0.1'),
      );
    }
    // The end of the update changes the service's version, and a deploy at that moment fails with "update out of sequence".
    await waitFor('the end of the database’s update', boundMs, () =>
      this.manager.shell("docker service inspect -f '{{.UpdateStatus.State}}' shop_db | grep -x completed"),
    );
    await deploy('stack.yml');
    await this.waitForTasks('swarm');
    assert.equal((await this.containerOf('shop_db')).host, this.worker);
    await waitFor('the first row', boundMs, () => this.record('writer/rows').length > 0);
  }

  /** Waits until each service has all its tasks, and no job runs. */
  async waitForTasks(system: System): Promise<void> {
    await waitFor('the tasks of all services', boundMs, async () => {
      const lines = await this.cluster(system, "docker service ls --format '{{.Name}} {{.Replicas}}'");
      for (const line of lines.split('\n'))
        assert.match(line, /^\S+ ((\d+)\/\2( \(max.*)?|0\/\d \((\d)\/\4 completed\))$/);
      return true;
    });
  }
}
