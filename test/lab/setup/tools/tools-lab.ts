/** A Docker Swarm of a manager and a worker with the standalone containers, local images and scripts of manager.sh. */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { condaPrograms } from '../../../conda-programs.ts';
import type { DebianHost } from '../../debian/debian-lab.ts';
import { registryAddress, startRegistry } from '../../images/registry.ts';
import { repositoryRoot } from '../../lab.ts';
import { SetupLab } from '../setup-lab.ts';

export const compose = 'docker compose -f /mnt/tools/compose.yml';

export class ToolsLab extends SetupLab {
  readonly manager: DebianHost;
  readonly worker: DebianHost;

  constructor(name: string) {
    super(name, [[], []], { buildsImages: true });
    this.manager = this.hosts[0]!;
    this.worker = this.hosts[1]!;
  }

  /** Runs `shoal setup` for both hosts, and returns its output. */
  setUp(flags: string): Promise<string> {
    return this.workstation.shell(`shoal setup ${flags} ${this.destinations.join(' ')} </dev/null 2>&1`);
  }

  /** Returns the output of a shell script on each host. */
  onHosts(script: string): Promise<string[]> {
    return Promise.all(this.hosts.map((host) => host.shell(script)));
  }

  override async up(): Promise<void> {
    await super.up();
    const { manager, worker } = this;
    cpSync(join(repositoryRoot, 'test/lab/setup/tools'), join(this.sharedDir, 'tools'), { recursive: true });
    this.share(join(condaPrograms, 'traefik'));
    await Promise.all([this.#pushPrivateImage(), worker.shell('/mnt/tools/images.sh site:1')]);
    await this.onHosts(`docker network create --subnet 172.18.0.0/16 --gateway 172.18.0.1 \
      -o com.docker.network.bridge.name=docker_gwbridge -o com.docker.network.driver.mtu=1400 docker_gwbridge`);
    // The default pool would overlap the LAN.
    const token = await manager.shell(`/mnt/tools/images.sh base:1 >/dev/null
      docker swarm init --advertise-addr ${manager.address} --default-addr-pool 10.20.0.0/16 >/dev/null
      docker swarm join-token -q worker`);
    await worker.shell(`docker swarm join --token ${token} ${manager.address}:2377
      iptables -A INPUT -s 172.18.0.0/16 -p tcp --dport 9323 -j ACCEPT`);
    await manager.shell('/mnt/tools/manager.sh');
    await worker.shell(`${compose} up -d`);
  }

  async #pushPrivateImage(): Promise<void> {
    const { caCertificate, users } = await startRegistry(join(this.dataDir, 'registry'), this.enterSwitch);
    const certificates = `/etc/docker/certs.d/${registryAddress}`;
    const { name, password } = users[0]!;
    await this.manager.shell(`mkdir -p ${certificates}; echo '${caCertificate}' >${certificates}/ca.crt
      echo ${password} | docker login -u ${name} --password-stdin ${registryAddress}
      /mnt/tools/images.sh ${registryAddress}/private:1; docker push -q ${registryAddress}/private:1`);
  }
}
