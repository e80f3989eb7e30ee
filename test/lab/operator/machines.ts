/** The operator's machines: three managers, a workstation, a registry and a share for backups. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { Workstation } from '../clients/workstation.ts';
import { realImage } from '../images/real-images.ts';
import { pushImage, startLabRegistry } from '../images/registry.ts';
import type { Lab, LabHost } from '../lab.ts';
import { labFile } from '../routes/routes-lab.ts';
import { oldestRsyncFolder } from '../volumes/rsync-versions.ts';
import { subdirectory } from './forms.ts';
import { hostNames, isHostDirectory, type Model, type Store } from './model.ts';
import { baseOf, directoryOf, type Roots, releases } from './project.ts';
import { storeImageFiles, webImageFiles } from './store-image.ts';

export class Machines {
  readonly lab: Lab;
  readonly workstation: Workstation;
  readonly roots: Roots;

  private constructor(lab: Lab, workstation: Workstation) {
    this.lab = lab;
    this.workstation = workstation;
    this.roots = { home: workstation.home, shares: labFile(lab, 'shares') };
  }

  /** Turns the first three of the lab's four hosts into a cluster with a backup target. */
  static async prepare(lab: Lab, model: Model): Promise<Machines> {
    const machines = new Machines(lab, await Workstation.on(lab, lab.host(4)));
    await Promise.all([machines.#fillRegistry(model), machines.#formCluster()]);
    for (const store of model.stores) await machines.#prepareData(store, model);
    return machines;
  }

  /** Creates what must exist before the first deploy. Only `compose up` creates the missing directory of a bind mount. */
  async #prepareData(store: Store, { deployer }: Model): Promise<void> {
    const directory = directoryOf(store, this.roots);
    const first = store.firstHost && this.host(store.firstHost);
    if (store.storage === 'share') {
      mkdirSync(directory, { recursive: true });
    } else if (first && store.storage === 'external volume') {
      await first.engine(
        'run',
        '--rm',
        '-v',
        `${store.name}:/v`,
        'busybox:lab',
        'mkdir',
        `/v/${subdirectory}`,
      );
    } else if (first) {
      const file = store.storage === 'host file' ? 'echo >"$0/rows"' : 'echo kept >"$0/first"';
      await first.exec('sh', '-c', `mkdir -p "$0" && ${file}`, directory);
    } else if (isHostDirectory(store) && (deployer !== 'compose up' || store.mount === 'bind options')) {
      for (const name of hostNames) await this.host(name).exec('mkdir', '-p', directory);
    }
  }

  host(name: string): LabHost {
    return this.lab.hosts.find((host) => host.name === name)!;
  }

  async boot(name: string): Promise<void> {
    await this.host(name).powerOn();
    await this.#startDaemon(name);
  }

  async shutDown(name: string): Promise<void> {
    await this.host(name).killShoald('SIGTERM');
    await this.lab.script('stop', name);
  }

  /** Erases the disk of a host that is powered off. */
  erase(name: string): void {
    const folder = dirname(this.host(name).dataDir);
    for (const part of ['shoal', 'docker', 'own']) rmSync(join(folder, part), { recursive: true });
  }

  async joinAsManager(name: string, manager: string): Promise<void> {
    const { stdout } = await this.host(manager).shoal('swarm', 'join-token', 'manager');
    await this.host(name).shoal(.../shoal (swarm join .*)/.exec(stdout)![1]!.split(' '));
  }

  async #startDaemon(name: string): Promise<void> {
    const host = this.host(name);
    // The hosts of a lab share their files, but each host needs separate files at the project's path.
    const own = join(dirname(host.dataDir), 'own');
    mkdirSync(own, { recursive: true });
    await host.exec('mount', '--bind', own, this.workstation.home);
    const path = [labFile(this.lab, 'bin'), oldestRsyncFolder, '/usr/sbin', '/sbin', process.env.PATH];
    await host.startShoald({ environment: [`PATH=${path.join(':')}`] });
  }

  async #formCluster(): Promise<void> {
    const [programs, share] = [labFile(this.lab, 'bin'), labFile(this.lab, 'share')];
    for (const folder of [programs, share]) mkdirSync(folder);
    // In this run a daemon is stopped only when its host shuts down. This fake `runlevel` reports the shutdown to the daemon.
    writeFileSync(join(programs, 'runlevel'), '#!/bin/sh\necho 5 6\n', { mode: 0o755 });
    await this.lab.allow(80, 443);
    await Promise.all(hostNames.map((name) => this.#startDaemon(name)));
    const first = this.host('h1');
    await first.shoal('swarm', 'init');
    const secret = 'RESTIC_PASSWORD=password-of-the-operator\nSHOAL_BACKUP_KEY=backup-key-of-the-operator\n';
    await first.shoalWithInput(secret, 'secret', 'create', 'backup', '-');
    // With the default heartbeat, nodes would be marked down when other tests keep the machine busy.
    const heartbeat = ['--dispatcher-heartbeat', '3s'];
    await first.shoal('swarm', 'update', '--backup-target', share, '--backup-secret', 'backup', ...heartbeat);
    for (const name of hostNames.slice(1)) await this.joinAsManager(name, 'h1');
  }

  async #fillRegistry({ stores }: Model): Promise<void> {
    const { workstation } = this;
    const registry = await startLabRegistry(this.lab);
    const login = readFileSync(join(registry.users[0]!.dockerConfig, 'config.json'), 'utf8');
    writeFiles(workstation.home, { '.docker/config.json': login });
    writeFiles(workstation.home, webImageFiles);
    await workstation.run('web', 'docker', 'build', '-t', 'web:1', '.');
    await pushImage(registry, workstation.host, 'web:1');
    for (const base of new Set(stores.map(baseOf))) {
      await workstation.host.engine('load', '-i', await realImage(base));
      for (const release of releases) {
        const image = `${base}-store:${release}`;
        writeFiles(join(workstation.home, 'store'), { ...storeImageFiles, release: String(release) });
        await workstation.run(
          'store',
          'docker',
          'build',
          '--build-arg',
          `BASE=${base}:lab`,
          '-t',
          image,
          '.',
        );
        await pushImage(registry, workstation.host, image);
      }
    }
  }
}
