/** Tests users who run the stock docker CLI on another host, over TLS, with a real engine. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { runningTasks } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { registry, startRegistry } from '../maintenance/registry.ts';
import { safety } from '../safety.ts';

describe('lab: users on another host', function () {
  this.timeout(300_000);
  let lab: Lab;
  let manager: LabHost;
  const docker = async (words: string, input = ''): Promise<string> => {
    const line = `echo '${input}' | docker --config ${join(manager.dataDir, 'client')} ${words}`;
    return (await lab.host(2).exec('sh', '-c', line)).stdout.trim();
  };

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-lab-users');
    await lab.allow(2376);
    manager = lab.host(1);
    await manager.startShoald({
      flags: ['--host', 'tcp://0.0.0.0:2376', '--dashboard-addr', '127.0.0.1:8443'],
    });
    await manager.shoal('swarm', 'init', '--advertise-addr', manager.address);
    for (const [name, rights] of Object.entries({ ci: 'deploy --stack shop', operator: 'admin' })) {
      const file = join(manager.dataDir, `${name}.dockercontext`);
      await manager.shoal('user', 'create', name, '-o', file, '--role', ...rights.split(' '));
      await docker(`context import ${name} ${file}`);
    }
  });
  after(() => lab?.down());

  it('can deploy their stack, read its logs and run commands in its tasks, but can’t run standalone containers', async () => {
    const web = { image: 'busybox:lab', command: ['sh', '-c', 'echo started; exec sleep 1000'] };
    const compose = JSON.stringify({ version: '3.8', services: { web } });
    await docker('--context ci stack deploy --resolve-image never -c - shop', compose);
    const task = await waitFor('its task', 90_000, async () => (await runningTasks(manager, 'shop_web'))[0]);
    assert.equal(await docker(`--context ci exec -i shop_web.1.${task.ID} cat`, 'typed'), 'typed');
    assert.match(await docker('--context ci service logs shop_web'), /started/);
    await safety.rejects(docker('--context ci run busybox:lab true'), /user ci has no grant/);
    assert.match(
      (await manager.shoal('audit', '--user', 'ci')).stdout,
      /create exec shop_web\.1\n +program: cat/,
    );
  });

  it('can inspect their services and log in to a registry, but can’t get a join token', async () => {
    assert.equal(await docker("--context ci inspect -f '{{.Spec.Name}}' shop_web"), 'shop_web');
    await assert.rejects(docker('--context ci inspect shop_none'), /no such object: shop_none/i);
    await safety.rejects(docker('--context ci image inspect busybox:lab'), /No such image.*grant engine/);
    await startRegistry(manager);
    // Only the manager's engine reaches this registry.
    const login = () => docker(`--context ci login -u ci --password-stdin ${registry}`, 'password');
    assert.match(await waitFor('the login', 30_000, login), /Login Succeeded/);
    safety.match(await docker('--context ci swarm join-token manager'), /only admins can read join tokens/);
  });

  it("can't publish a port that a daemon listens on", async () => {
    const create =
      'service create -d --no-resolve-image --label com.docker.stack.namespace=shop --name shop_port';
    await safety.rejects(
      docker(`--context ci ${create} -p 8443:80 busybox:lab`),
      /port 8443, which is reserved/,
    );
  });

  it("an admin can also use the manager's engine", async () => {
    assert.equal(await docker('--context operator run -i --rm busybox:lab cat', 'typed'), 'typed');
    const { stdout } = await manager.shoal('audit', '--user', 'operator');
    assert.ok(stdout.includes(`operator from ${lab.host(2).address} on h1: POST /containers/create`), stdout);
  });
});
