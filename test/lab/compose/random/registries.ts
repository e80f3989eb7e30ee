/**
 * Debian's docker-registry for the random comparison. Each worker has a server of its own on the lab's switch, which it can stop. Tags are moved
 * through one more server with the same storage, so they also move while a worker's registry is down.
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { copyFileSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { registryPackages } from '../../images/real-images.ts';
import { type Lab, repositoryRoot, waitFor } from '../../lab.ts';
import { send } from './engines.ts';
import { baseImage } from './sequence.ts';

const digestOf = (bytes: Buffer) => `sha256:${createHash('sha256').update(bytes).digest('hex')}`;
const types = 'application/vnd.docker';

export class Registries {
  readonly #lab: Lab;
  readonly #folder: string;
  readonly #pids = new Map<number, string>();
  #layer = Buffer.alloc(0);

  constructor(lab: Lab) {
    this.#lab = lab;
    this.#folder = join('/var/lib', lab.name, 'registries');
  }

  /** Also loads the image that builds start from into every engine. */
  async start(): Promise<void> {
    const root = join(this.#folder, 'root');
    mkdirSync(join(root, 'bin'), { recursive: true });
    copyFileSync('/bin/busybox', join(root, 'bin/busybox'));
    for (const name of ['sh', 'sleep', 'cat', 'rm', 'test', 'kill'])
      symlinkSync('busybox', join(root, 'bin', name));
    copyFileSync(join(repositoryRoot, 'test/lab/compose/random/program.sh'), join(root, 'program'));
    this.#layer = execFileSync('tar', ['-C', root, '-c', '.'], { maxBuffer: 2 ** 26 });
    await this.#lab.script('image', baseImage, root);
    await this.#serve('publisher', { net: 'unix', addr: this.#socket });
  }

  get #socket(): string {
    return join(this.#folder, 'publisher.sock');
  }

  async setRunning(port: number, isRunning: boolean): Promise<void> {
    const pid = this.#pids.get(port);
    if (isRunning && !pid) this.#pids.set(port, await this.#serve(String(port), { addr: `:${port}` }));
    if (isRunning || !pid) return;
    await this.#lab.script('exec', 'sw', 'sh', '-c', `kill -KILL ${pid}`);
    this.#pids.delete(port);
  }

  async #serve(name: string, http: object): Promise<string> {
    const [config, log] = [join(this.#folder, `${name}.json`), join(this.#folder, `${name}.log`)];
    const storage = { filesystem: { rootdirectory: join(this.#folder, 'images') } };
    writeFileSync(config, JSON.stringify({ version: '0.1', storage, http }));
    writeFileSync(log, '');
    const program = join(await registryPackages(), 'usr/bin/docker-registry');
    const serve = '"$0" serve "$1" </dev/null >"$2" 2>&1 & echo $!';
    const { stdout } = await this.#lab.script('exec', 'sw', 'sh', '-c', serve, program, config, log);
    await waitFor(`the registry (see ${log})`, 30_000, () =>
      readFileSync(log, 'utf8').includes('listening on'),
    );
    return stdout.trim();
  }

  /** Points a tag at an image whose program prints `version`. */
  async publish(name: string, tag: string, version: string): Promise<void> {
    const config = {
      os: 'linux',
      architecture: process.arch === 'x64' ? 'amd64' : process.arch,
      config: { Env: ['PATH=/bin', `PROJECT=${name}`, `VERSION=${version}`] },
      rootfs: { type: 'layers', diff_ids: [digestOf(this.#layer)] },
    };
    const manifest = {
      schemaVersion: 2,
      mediaType: `${types}.distribution.manifest.v2+json`,
      config: await this.#upload(name, Buffer.from(JSON.stringify(config)), 'container.image.v1+json'),
      layers: [await this.#upload(name, gzipSync(this.#layer, { level: 0 }), 'image.rootfs.diff.tar.gzip')],
    };
    await send(this.#socket, 'PUT', `/v2/${name}/manifests/${tag}`, manifest, manifest.mediaType);
  }

  async #upload(name: string, bytes: Buffer, type: string): Promise<object> {
    const digest = digestOf(bytes);
    const { headers } = await send(this.#socket, 'POST', `/v2/${name}/blobs/uploads/`);
    const { pathname, search } = new URL(headers.location!);
    await send(
      this.#socket,
      'PUT',
      `${pathname}${search}&digest=${digest}`,
      bytes,
      'application/octet-stream',
    );
    return { mediaType: `${types}.${type}`, size: bytes.length, digest };
  }
}
