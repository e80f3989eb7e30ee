/** The project on which the guides are followed. It has each kind of data and image that a guide must not lose. */
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { dockerFolder } from '../../cli/compose/plugin.ts';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { addPlugins, homeOn, Workstation } from '../clients/workstation.ts';
import { formCluster } from '../cluster.ts';
import { realImage, serverImage } from '../images/real-images.ts';
import { type Lab, repositoryRoot } from '../lab.ts';
import { runAsRoot } from '../volumes/documented-commands.ts';

/** The lab's own domain keeps the engine from asking for a public registry. */
export const registry = 'registry.lab.test';

interface Service {
  readonly volumes?: readonly string[];
  readonly [key: string]: unknown;
}

interface ComposeFile {
  readonly services: Readonly<Record<string, Service>>;
  readonly volumes?: Readonly<Record<string, null>>;
}

/** Pairs of a text in a guide and what it is in the lab. */
type Values = Readonly<Record<string, string>>;

/** Notes each row in a file once the database has committed it. */
const writeRows = `while sleep 0.5; do
  row=$$(cat /proc/sys/kernel/random/uuid)
  psql -h db -U app -qc "insert into orders values ('$$row')" shop && echo $$row >>/receipts/committed
done`;

/** With a health check, a deploy doesn't watch the container for 5 s. */
const server = { restart: 'always', stop_grace_period: '0s', healthcheck: { test: 'true', interval: '2s' } };

export const yearly = '0 3 1 1 *';

const firstFile: ComposeFile = {
  services: {
    db: {
      image: `${registry}/postgres:15`,
      restart: 'always',
      volumes: ['db:/var/lib/postgresql/data'],
      healthcheck: { test: 'pg_isready -q -h 127.0.0.1', interval: '2s', start_period: '60s' },
      deploy: { labels: { 'shoal.backup': yearly } },
    },
    worker: {
      ...server,
      image: `${registry}/postgres:15`,
      command: ['sh', '-c', writeRows],
      environment: { PGCONNECT_TIMEOUT: 2 },
      volumes: ['./receipts:/receipts'],
      depends_on: { db: { condition: 'service_healthy' } },
    },
    web: {
      ...server,
      build: '.',
      volumes: ['uploads:/uploads', './settings.ini:/settings.ini'],
      deploy: { labels: { 'shoal.route': 'shop.example.com=80' } },
    },
    report: {
      image: `${registry}/report:1`,
      command: ['echo', 'reported'],
      deploy: { mode: 'replicated-job', labels: { 'shoal.cron': yearly } },
    },
  },
  volumes: { db: null, uploads: null },
};

const otherFiles = {
  Dockerfile: 'FROM busybox:lab\nVOLUME /data\nCMD ["httpd", "-f", "-h", "/data"]\n',
  'settings.ini': 'theme=light\n',
};

export function replaced(text: string, values: Values): string {
  return Object.entries(values).reduce((result, [example, value]) => {
    assert.ok(result.includes(example), `${example} is not in:\n${result}`);
    return result.replaceAll(example, value);
  }, text);
}

/** A cluster of the manager h1 and the worker h2, and the user's machine h3. */
export class Shop {
  readonly #lab: Lab;
  readonly #laptop: Workstation;
  readonly #sshHost: string;
  /** The versions of the compose file. The last one is current. */
  readonly #files = [firstFile];

  private constructor(lab: Lab, laptop: Workstation, sshHost: string) {
    this.#lab = lab;
    this.#laptop = laptop;
    this.#sshHost = sshHost;
  }

  /** Forms the cluster with a backup target, and pushes the job's image. Deploys nothing. */
  static async prepare(lab: Lab): Promise<Shop> {
    const nodes = lab.hosts.slice(0, 2);
    const laptop = await Workstation.on(lab, lab.host(3));
    const [sshHost] = await Promise.all([
      laptop.authorizeAt(lab.host(1)),
      realImage('postgres').then((path) => lab.script('image', `${registry}/postgres:15`, path)),
      serverImage('postgres-18').then((path) => lab.script('image', `${registry}/postgres:18`, path)),
      formCluster({ hosts: nodes }, 1),
    ]);
    await lab.allow(80);
    const shop = new Shop(lab, laptop, sshHost);
    shop.#writeProject(laptop.home);
    // The hosts share this machine's disk, but the nodes must see neither the user's files nor each other's disks.
    for (const node of nodes)
      for (const path of [join(laptop.home, 'shop'), '/mnt'])
        await node.exec('mount', '-t', 'tmpfs', 'private', path);
    const backups = join('/var/lib', lab.name, 'backups');
    mkdirSync(backups);
    await shop.run(`echo RESTIC_PASSWORD=lab | shoal secret create backup -
      shoal swarm update --backup-target ${backups} --backup-secret backup
      docker tag busybox:lab ${registry}/report:1
      shoal image push ${registry}/report:1`);
    return shop;
  }

  /** Runs a script in the project's directory on the user's machine, and stops at the first error. */
  async run(script: string): Promise<string> {
    const shell = ['bash', '-o', 'pipefail', '-ec', script];
    return (await this.#laptop.run('shop', 'env', `SHOAL_HOST=${this.#sshHost}`, ...shell)).stdout;
  }

  /** Makes the edit that the YAML block of `page` shows. `keepsMounts` adds the block's mounts instead of replacing a service's. */
  edit(page: string, { keepsMounts = false, values = {} as Values } = {}): void {
    const [, block] = /^```yaml\n([^`]+)/m.exec(readFileSync(join(repositoryRoot, page), 'utf8'))!;
    const edit: ComposeFile = parse(replaced(block!, values));
    const { services, volumes } = this.#files.at(-1)!;
    const changed = Object.entries(edit.services).map(([name, keys]) => {
      const service = services[name]!;
      const mounts = keepsMounts && keys.volumes && { volumes: [...service.volumes!, ...keys.volumes] };
      return [name, { ...service, ...keys, ...mounts }];
    });
    this.#files.push({
      services: { ...services, ...Object.fromEntries(changed) },
      volumes: { ...volumes, ...edit.volumes },
    });
    this.#writeProject(this.#laptop.home);
  }

  undoEdit(): void {
    this.#files.pop();
    this.#writeProject(this.#laptop.home);
  }

  /** Gives h1 the project's present files, and Docker's plugins. */
  copyToManager(): void {
    addPlugins(this.#lab.host(1));
    this.#writeProject(homeOn(this.#lab.host(1)));
  }

  /** Like `run`, but in h1's copy of the project. */
  runOnManager(script: string): Promise<string> {
    return runAsRoot(this.#lab.host(1), `cd shop\n${script}`, dockerFolder);
  }

  #writeProject(home: string): void {
    writeFiles(join(home, 'shop'), { ...otherFiles, 'compose.yaml': this.#files.at(-1)! });
  }
}
