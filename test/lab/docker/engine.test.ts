/** Runs the engine tests against a real Docker Engine on a lab host. */

import assert from 'node:assert/strict';
import { tmpdir } from 'node:os';
import { DockerEngine } from '../../../agent/engine/docker/docker-engine.ts';
import { realClock } from '../../../cli/runtime.ts';
import { engineCompliance } from '../../agent/engine/compliance.ts';
import { waitFor } from '../../agent/wait.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { pushImage, type Registry, registryAddress, startLabRegistry } from '../images/registry.ts';
import { waitFor as eventually, Lab, type LabHost, labMissing, newestEngineFolders } from '../lab.ts';

const patienceMs = 20_000;
const image = 'busybox:lab';
const HostConfig = { NetworkMode: 'none' };

function engineOf(host: LabHost): DockerEngine {
  return new DockerEngine({ address: host.dockerSocket, clock: realClock, random: seededRandom(1) });
}

/** Starts a container with a volume of its name. A single failure of its health check makes it unhealthy. */
async function startChecked(
  engine: DockerEngine,
  name: string,
  command: string[],
  timeoutSeconds = 30,
): Promise<string> {
  const Healthcheck = { Test: ['CMD', ...command], Interval: 5e8, Timeout: timeoutSeconds * 1e9, Retries: 1 };
  const config = {
    Cmd: ['sleep', '1000'],
    Healthcheck,
    HostConfig: { ...HostConfig, Binds: [`${name}:/data`] },
  };
  const { id } = await engine.create({ name, labels: {}, image, config });
  await engine.start(id);
  return id;
}

function becomes(engine: DockerEngine, id: string, health: string, boundMs = patienceMs): Promise<unknown> {
  return eventually(
    `the health to be ${health}`,
    boundMs,
    async () => (await engine.inspect(id)).health === health,
  );
}

describe('lab: our agent’s client of Docker Engine', function () {
  this.timeout(60_000);
  let lab: Lab;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(1, 'shoal-lab', { LAB_OWN_CONTAINERD: '1' });
  });
  after(async () => {
    await lab?.down();
  });

  engineCompliance(async () => ({
    engine: engineOf(lab.host(1)),
    image,
    missingImage: 'localhost:1/shoal/missing:1',
    lasting: { Cmd: ['/bin/sh', '-c', 'echo hello; exec sleep 1000'], HostConfig },
    failing: { image, config: { Cmd: ['/bin/sh', '-c', 'exit 3'], HostConfig } },
    broken: { image, config: { Cmd: ['/no/such/program'], HostConfig } },
    until: (promise) => promise,
    waitFor: (condition) => waitFor(condition, patienceMs),
  }));

  describe('images in the classic store', () => imageTests(() => lab));

  it('on a full disk, blames no container for its health check, and sees that a container has ended', async () => {
    const host = lab.host(1);
    const engine = engineOf(host);
    const root = (await engine.describe()).directories!.root;
    const sh = (script: string, directory: string) => host.exec('sh', '-ec', script, directory);
    const temporary = process.env.XDG_RUNTIME_DIR ?? tmpdir();
    const containers = `${root}/containers`;

    await sh('mount -t tmpfs -o size=1m tmpfs "$0"', containers);
    const mistyped = await startChecked(engine, 'mistyped', ['/no/such/program']);
    await becomes(engine, mistyped, 'unhealthy');
    await engine.remove(mistyped);

    const working = await startChecked(engine, 'working', ['true']);
    // This disk is filled before it appears, so that the runtime has no file there whose block it could free.
    await sh('mount -t tmpfs -o size=4k tmpfs /mnt; echo >/mnt/ballast; mount --bind /mnt "$0"', temporary);
    await becomes(engine, working, 'paused').finally(() => sh('umount -l "$0" /mnt', temporary));
    await becomes(engine, working, 'healthy');

    await sh('cat /dev/zero >"$0/ballast" || true', containers);
    await engine.stop(working, 0);
    await eventually(
      'the container to exit',
      patienceMs,
      async () => (await engine.inspect(working)).phase === 'exited',
    );
    await sh('rm "$0/ballast"', containers);
    await eventually(
      'the volume to have no running container',
      patienceMs,
      async () => (await engine.volumes.containersUsing('working'))[0]?.phase === 'ended',
    );
    await engine.remove(working);
    await sh('umount -l "$0"', containers);
  });

  it('blames a container for the timeout of its health check, unless containerd hangs', async function () {
    this.timeout(180_000);
    const host = lab.host(1);
    const engine = engineOf(host);
    const slow = await startChecked(engine, 'slow', ['sleep', '1000'], 1);
    await becomes(engine, slow, 'unhealthy');
    await engine.remove(slow);

    const working = await startChecked(engine, 'quick', ['true'], 2);
    await becomes(engine, working, 'healthy');
    await host.exec('pkill', '-STOP', '-x', 'containerd');
    // Newer engines wait 30 s for the start of a check.
    await becomes(engine, working, 'paused', 90_000).finally(() =>
      host.exec('pkill', '-CONT', '-x', 'containerd'),
    );
    await becomes(engine, working, 'healthy');
    await engine.remove(working);
  });

  it('limits a log unless the engine or the request has a setting, also after the engine’s setting has changed', async () => {
    const host = lab.host(1);
    const engine = engineOf(host);
    const watching = new AbortController();
    engine.watch(() => {}, watching.signal);
    const logConfigOf = async (LogConfig?: object) => {
      const config = { Cmd: ['true'], HostConfig: { ...HostConfig, LogConfig } };
      const { id } = await engine.create({ name: 'logged', labels: {}, image, config });
      const { stdout } = await host.engine('inspect', '--format', '{{json .HostConfig.LogConfig}}', id);
      await engine.remove(id);
      return JSON.parse(stdout);
    };
    const limited = { Type: 'json-file', Config: { 'max-size': '20m', 'max-file': '5' } };
    const own = { Type: 'json-file', Config: { 'max-size': '500m' } };
    try {
      for (const [settings, byDefault, withJsonFile] of [
        [undefined, limited, limited],
        [{ 'log-opts': own.Config }, own, own],
        [{ 'log-driver': 'journald' }, { Type: 'journald', Config: {} }, limited],
      ]) {
        if (settings) await restartEngine(lab, host, settings);
        assert.deepEqual(await logConfigOf(), byDefault);
        assert.deepEqual(await logConfigOf({ Type: 'json-file' }), withJsonFile);
      }
      assert.doesNotMatch((await host.engine('ps', '-a')).stdout, /log-probe/);
    } finally {
      watching.abort();
    }
  });
});

async function restartEngine(lab: Lab, host: LabHost, settings: object): Promise<void> {
  const stop = 'pid=$(cat /run/docker.pid); kill $pid; while kill -0 $pid; do sleep 0.1; done';
  await host.exec('sh', '-c', `echo "$0" >/etc/docker/daemon.json; ${stop}`, JSON.stringify(settings));
  await lab.script('start', host.name);
}

describe('lab: images in the containerd store', function () {
  // This suite always uses the newest engine, so the run with the installed engine would only repeat it.
  if (process.env.LAB_ENGINE_BIN === '') return;
  this.timeout(60_000);
  let lab: Lab;

  before(async function () {
    if (labMissing() || !newestEngineFolders) return this.skip();
    // The installed engine may be too old for this store.
    lab = await Lab.up(1, undefined, { LAB_IMAGE_STORE: 'containerd', LAB_ENGINE_BIN: newestEngineFolders });
  });
  after(async () => {
    await lab?.down();
  });

  imageTests(() => lab);
});

/** A registry that responds with HTTP 429: with Docker Hub's body, with plain text, or without a body. It exits with its host. */
const limitingRegistry = `
  const hub = JSON.stringify({ errors: [{ code: 'TOOMANYREQUESTS', message: 'You have reached your limit' }] });
  require('node:http').createServer(({ url }, response) => {
    if (url === '/v2/') return response.end('{}');
    if (url.includes('/json/')) return response.writeHead(429, { 'Content-Type': 'application/json' }).end(hub);
    response.writeHead(429).end(url.includes('/text/') ? 'slow down' : '');
  }).listen(5001, '127.0.0.1');`;

function imageTests(labOf: () => Lab): void {
  const signal = new AbortController().signal;
  let host: LabHost;
  let registry: Registry;
  let auth: string;

  before(async () => {
    host = labOf().host(1);
    await host.exec(
      'sh',
      '-c',
      '"$0" -e "$1" </dev/null >/dev/null 2>&1 &',
      process.execPath,
      limitingRegistry,
    );
    registry = await startLabRegistry(labOf());
    const { name: username, password } = registry.users[0]!;
    auth = Buffer.from(JSON.stringify({ username, password })).toString('base64url');
  });

  /** Makes `app:latest` a multi-platform image with the manifest of `app:TAG`. Returns the digest of its index. */
  async function pushIndex(tag: string): Promise<string> {
    const { name, password } = registry.users[0]!;
    const curl = async (reference: string, ...args: string[]) => {
      const url = `https://${registryAddress}/v2/app/manifests/${reference}`;
      const { stdout } = await host.exec('curl', '-fsSik', '-u', `${name}:${password}`, ...args, url);
      return (header: string) => new RegExp(`^${header}: (\\S+)`, 'im').exec(stdout)?.[1] ?? '';
    };
    const types =
      'application/vnd.docker.distribution.manifest.v2+json,application/vnd.oci.image.manifest.v1+json';
    const header = await curl(tag, '-I', '-H', `Accept: ${types}`);
    const manifests = ['amd64', 'arm64'].map((architecture) => ({
      mediaType: header('content-type'),
      digest: header('docker-content-digest'),
      size: Number(header('content-length')),
      platform: { architecture, os: 'linux' },
    }));
    const mediaType = 'application/vnd.oci.image.index.v1+json';
    const index = JSON.stringify({ schemaVersion: 2, mediaType, manifests });
    return (await curl('latest', '-XPUT', '-H', `Content-Type: ${mediaType}`, '-d', index))(
      'docker-content-digest',
    );
  }

  it('a container’s image is reported with its index digest, even after the tag has moved', async () => {
    const engine = engineOf(host);
    const latest = `${registryAddress}/app:latest`;
    const digestsOfNew = async (name: string) => {
      const { id } = await engine.create({
        name,
        labels: {},
        image: latest,
        config: { Cmd: ['true'], HostConfig },
      });
      return async () => engine.imageDigests((await engine.inspect(id)).imageId!);
    };
    await pushImage(registry, host, image, 'app:1');
    const first = await pushIndex('1');
    assert.deepEqual(await engine.pull(latest, auth, signal, { revision: '1' }), {});
    const ofOld = await digestsOfNew('old');
    assert.deepEqual(await ofOld(), [first]);

    await host.engine('commit', 'old', 'changed');
    await pushImage(registry, host, 'changed', 'app:2');
    const second = await pushIndex('2');
    await engine.pull(latest, auth, signal, { revision: '2' });
    assert.deepEqual([await ofOld(), await (await digestsOfNew('new'))()], [[first], [second]]);
  });

  it('falling back to a local copy causes a warning if the image was pulled from a registry, but not if it was loaded', async () => {
    const engine = engineOf(host);
    const name = await pushImage(registry, host, image, 'private:1');
    await engine.pull(name, auth, signal);
    assert.match(
      (await engine.pull(name, undefined, signal)).warning ?? '',
      /pull failed: .*no basic auth credentials/,
    );
    assert.deepEqual(await engine.pull(image, undefined, signal), {});
  });

  for (const body of ['json', 'text', 'empty']) {
    it(`a registry’s HTTP 429 is recognized when the body is ${body}`, async () => {
      await assert.rejects(engineOf(host).pull(`127.0.0.1:5001/${body}:1`, undefined, signal), {
        message: /^registry 127.0.0.1:5001 limits pulls \(HTTP 429\)/,
      });
    });
  }
}
