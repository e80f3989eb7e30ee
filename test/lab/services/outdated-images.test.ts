/** Tests `shoal image outdated` and the leader's daily check against Debian's registry, and runs each command that they recommend. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { runShoal } from '../../cli/clusters/daemon.ts';
import { composeProgram } from '../../cli/compose/plugin.ts';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { clientOf, formCluster } from '../cluster.ts';
import { type Registry, registryAddress, startLabRegistry } from '../images/registry.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { idle, serviceOf } from '../requests.ts';

const image = `${registryAddress}/app:latest`;
const auth = '--with-registry-auth';
const proxyPort = 5001;

describe('lab: outdated images', () => {
  let lab: Lab;
  let host: LabHost;
  let registry: Registry;
  let env: { DOCKER_CONFIG: string };
  let folder: string;
  let version = 0;

  before(async function () {
    if (labMissing() || !existsSync(composeProgram)) return this.skip();
    lab = await Lab.up(1, 'shoal-outdated');
    host = lab.host(1);
    await formCluster(lab, 1);
    registry = await startLabRegistry(lab);
    await host.engine('create', '--name', 'base', ...idle);
    env = { DOCKER_CONFIG: registry.users[0]!.dockerConfig };
    folder = dirname(env.DOCKER_CONFIG);
  });
  after(() => lab?.down());

  /** Points the tag to a new image, which the engine then doesn't have. */
  async function push(): Promise<void> {
    version += 1;
    await host.engine('commit', '--change', `ENV VERSION=${version}`, 'base', image);
    await host.engine('--config', env.DOCKER_CONFIG, 'push', image);
    await host.engine('rmi', image);
  }

  const run = (line: string, given = env) =>
    runShoal(['-H', `unix://${host.shoalSocket}`, ...line.split(' ')], { env: given });

  async function shoal(line: string, given = env): Promise<string> {
    const [first, ...words] = line.split(' ');
    const { status, stdout, stderr } = await (first === 'compose'
      ? shoalCompose(host.shoalSocket, join(folder, 'blog'), words, given)
      : run(line, given));
    assert.equal(status, 0, `${line}: ${stdout}${stderr}`);
    return stdout;
  }

  /** Returns the commands in a line of the list, without the client's name and flags. */
  const commandsIn = (line: string) =>
    line.match(/(?<=shoal (-H \S+ |--host \S+ )?)(service|stack|compose) .*?(?= && |$)/gm)!;
  const registryLog = () => readFileSync(join(folder, 'registry.log'), 'utf8');

  it('finds a moved tag without pulling, and each recommended command updates its service', async () => {
    const service = {
      image,
      network_mode: 'none',
      stop_signal: 'SIGKILL',
      deploy: { update_config: { monitor: '1ms' } },
    };
    writeFiles(folder, { 'stack.yaml': { services: { app: service } } });
    writeFiles(join(folder, 'blog'), { 'compose.yaml': { services: { app: service } } });
    const file = join(folder, 'stack.yaml');
    await push();
    await shoal(`service create ${auth} --name plain --stop-signal SIGKILL --update-monitor 1ms ${image}`);
    await shoal(`stack deploy ${auth} -c ${file} shop`);
    await shoal(`compose up -d ${auth}`);
    assert.equal(await shoal('image outdated'), '');

    await push();
    const images = async () => (await host.engine('images', '-aq')).stdout;
    const before = await images();
    const { status, stdout } = await run('image outdated');
    assert.deepEqual([status, await images()], [1, before]);
    assert.deepEqual(stdout.match(/^\w+(?= .* outdated )/gm), ['blog_app', 'plain', 'shop_app']);
    for (const command of commandsIn(stdout)) await shoal(command.replace('FILE', file));
    assert.equal(await shoal('image outdated'), '');
    for (const name of ['blog_app', 'plain', 'shop_app'])
      await waitFor(`${name} to run the new image`, 30_000, async () =>
        (await shoal(`task exec ${name}.1 env`)).includes(`VERSION=${version}`),
      );
  });

  it('asks once for 100 services with one tag', async () => {
    const { Spec } = await serviceOf(host, 'plain');
    const login = { username: registry.users[0]!.name, password: registry.users[0]!.password };
    const headers = { 'X-Registry-Auth': btoa(JSON.stringify(login)) };
    const names = Array.from({ length: 97 }, (_, at) => `copy${at}`);
    for (const Name of names)
      await clientOf(host).post(
        '/services/create',
        { ...Spec, Name, Mode: { Replicated: { Replicas: 0 } } },
        {},
        headers,
      );
    await push();
    const lookUps = () => registryLog().match(/"(HEAD|GET) \/v2\/app\/manifests\/latest /g)?.length ?? 0;
    const before = lookUps();
    assert.equal((await run('image outdated -q')).stdout.trim().split('\n').length, 100);
    assert.equal(lookUps() - before, 1);
    await shoal(`service rm ${names.join(' ')}`);
  });

  it('the leader finds the moved tag on request', async () => {
    await shoal('swarm update --check-images');
    await waitFor('the note', 30_000, async () =>
      /image registry:5000\/app:latest.*blog_app, plain, shop_app still have/.test(
        (await run('doctor')).stdout,
      ),
    );
  });

  it('says that a login has expired, and checks again after the recommended command', async () => {
    const passwords = join(folder, 'htpasswd');
    writeFileSync(passwords, readFileSync(passwords, 'utf8').replace(/^user1:.*\n/, ''));
    const { status, stdout: listed } = await run('image outdated');
    assert.equal(status, 2);
    assert.equal(listed.match(/not checked +the stored login was refused/g)?.length, 3);
    env = { DOCKER_CONFIG: registry.users[1]!.dockerConfig };
    await shoal(commandsIn(listed)[0]!);
    assert.equal((await run('image outdated -q')).stdout, 'blog_app\nplain\nshop_app\n');
  });

  it('says that a registry has had too many requests, and still judges the others', async () => {
    const [program, limitFile] = [
      fileURLToPath(new URL('../images/limit-program.js', import.meta.url)),
      join(folder, 'limit'),
    ];
    const words = [
      process.execPath,
      program,
      String(proxyPort),
      registryAddress,
      join(folder, 'ca.crt'),
      limitFile,
    ];
    // The proxy stops with the lab.
    await host.exec('sh', '-c', '"$@" </dev/null >/dev/null 2>&1 &', 'sh', ...words);
    const { name: username, password } = registry.users[1]!;
    const { Spec } = await serviceOf(host, 'plain');
    const Image = Spec.TaskTemplate.ContainerSpec.Image.replace(registryAddress, `127.0.0.1:${proxyPort}`);
    const spec = {
      Name: 'limited',
      Mode: { Replicated: { Replicas: 0 } },
      TaskTemplate: { ContainerSpec: { Image } },
    };
    await clientOf(host).post(
      '/services/create',
      spec,
      {},
      { 'X-Registry-Auth': btoa(JSON.stringify({ username, password })) },
    );
    const isOutdated = async () => /^limited .* outdated /m.test((await run('image outdated')).stdout);
    await waitFor('the proxy', 30_000, isOutdated);

    writeFileSync(limitFile, '');
    const { status, stdout } = await run('image outdated');
    assert.equal(status, 1);
    assert.match(
      stdout,
      /^plain .* outdated .*^limited .* not checked +the registry has had too many requests/ms,
    );
    rmSync(limitFile);
    assert.ok(await isOutdated());
  });
});
