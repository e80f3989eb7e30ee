/** Tests that containers resolve names while the host's agent is dead, but not after the host has left the cluster. */
import assert from 'node:assert/strict';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { create, idle, runInContainer, waitForRunning } from '../requests.ts';

/** Answers `outside.test` on the host's own address, as an external DNS server does. */
const outerDns = `
const packet = require('${process.cwd()}/node_modules/dns-packet');
const socket = require('node:dgram').createSocket('udp4');
socket.on('message', (message, { port, address }) => {
  const { id, questions } = packet.decode(message);
  const [{ name, type }] = questions;
  const answers = name === 'outside.test' && type === 'A' ? [{ name, type: 'A', data: '192.0.2.80' }] : [];
  socket.send(packet.encode({ type: 'response', id, questions, answers, flags: 128 | 256 }), port, address);
});
socket.bind(53, process.argv[1], () => console.log('ready'));
setInterval(() => {}, 60_000);
`;

export function nameTests(labOf: () => Lab): void {
  let lab: Lab;
  let first: LabHost;
  let second: LabHost;

  before(async () => {
    lab = labOf();
    // Opens the port of the external DNS server, which runs on the second host.
    await lab.allow('53/udp');
    first = lab.host(1);
    second = lab.host(2);
    const script = `nohup ${process.execPath} -e "$1" ${second.address} >/tmp/outer-dns 2>&1 & until grep -q ready /tmp/outer-dns; do sleep 0.05; done`;
    await second.exec('sh', '-c', script, 'sh', outerDns);
    // A long heartbeat keeps the node from being marked down while its agent is dead.
    await first.shoal('swarm', 'update', '--dispatcher-heartbeat', '10s');
    await first.shoal('network', 'create', '-d', 'overlay', 'front');
    const common = ['--network', 'front', '--stop-grace-period', '1s'];
    await create(first, 'web', '--replicas', '1', ...common, '--constraint', 'node.hostname==h1', ...idle);
    await create(first, 'probe', '--mode', 'global', ...common, '--dns', second.address, ...idle);
    await waitForRunning(first, 'web', 1);
    await waitForRunning(first, 'probe', 2);
    await waitFor('names to be answered', 30_000, async () => (await ask('tasks.web')).length === 1);
  });

  async function containerOf(host: LabHost, service: string): Promise<string> {
    const { stdout } = await host.engine(
      'ps',
      '-q',
      '--filter',
      `label=com.docker.swarm.service.name=${service}`,
    );
    return stdout.trim();
  }

  /** The addresses that a container on the second host gets for a name; empty when the name does not exist. */
  async function ask(name: string, host = second, service = 'probe'): Promise<string[]> {
    const text = await runInContainer(
      host,
      await containerOf(host, service),
      'nslookup',
      '-type=a',
      `${name}.`,
    ).catch(() => '');
    return [
      ...text
        .split('Name:')
        .slice(1)
        .join('')
        .matchAll(/^Address: (\S+)$/gm),
    ].map(([, one]) => one!);
  }

  /** Returns the ids of the host's DNS processes, as seen inside the host's pid namespace. */
  async function answerers(host: LabHost): Promise<string[]> {
    const { stdout } = await host.exec('sh', '-c', 'grep -l "shoal-name[s].js" /proc/[0-9]*/cmdline || true');
    return [...stdout.matchAll(/\d+/g)].map(([pid]) => pid);
  }

  async function allAnswered(): Promise<void> {
    assert.equal((await ask('web')).length, 1);
    assert.equal((await ask('tasks.web')).length, 1);
    assert.equal((await ask('web.1')).length, 1);
    assert.deepEqual(await ask('outside.test'), ['192.0.2.80']);
    assert.deepEqual(await ask('nobody.test'), []);
  }

  it('when two stacks have the same alias, a task resolves it to its own stack’s service, with or without the engine’s resolver', async () => {
    // With `--dns`, a task's queries always pass through the engine's resolver.
    const services = { app_db: [], blog_db: ['--dns', second.address] };
    for (const [name, flags] of Object.entries(services)) {
      await create(
        first,
        name,
        '--label',
        `com.docker.stack.namespace=${name.split('_')[0]}`,
        '--network',
        'name=front,alias=db',
        '--constraint',
        'node.hostname==h1',
        '--stop-grace-period',
        '0s',
        ...flags,
        ...idle,
      );
    }
    await waitFor('both to have the name', 60_000, async () => (await ask('tasks.db')).length === 2);
    for (const name of Object.keys(services)) {
      for (const prefix of ['', 'tasks.']) {
        const own = await ask(`${prefix}${name}`);
        assert.equal(own.length, 1);
        await waitFor(
          `${name} to resolve ${prefix}db`,
          10_000,
          async () => `${await ask(`${prefix}db`, first, name)}` === own[0],
        );
      }
    }
    await first.shoal('service', 'rm', ...Object.keys(services));
  });

  it('service names, task names and external names resolve without delay after the agent was killed', async () => {
    await allAnswered();
    const before = await answerers(second);
    assert.equal(before.length, 1);
    await second.killShoald();
    await allAnswered();
    assert.deepEqual(await answerers(second), before);
  });

  it('a restarted agent takes over the DNS process and adds new names', async () => {
    const before = await answerers(second);
    await first.shoal('service', 'scale', '--detach', 'web=3');
    await waitForRunning(first, 'web', 3);
    await allAnswered();
    await second.startShoald();
    await waitFor('the new tasks to have names', 30_000, async () => (await ask('tasks.web')).length === 3);
    assert.deepEqual(await ask('outside.test'), ['192.0.2.80']);
    assert.deepEqual(await answerers(second), before);
  });

  it('a DNS process that was killed is replaced', async () => {
    const [before] = await answerers(second);
    await second.exec('kill', '-9', before!);
    await waitFor('another one', 30_000, async () => {
      const now = await answerers(second);
      return now.length === 1 && now[0] !== before;
    });
    await waitFor('it to answer', 30_000, async () => (await ask('tasks.web')).length === 3);
    await waitFor('the service’s own servers', 10_000, async () => (await ask('outside.test')).length === 1);
  });

  it('after a normal stop of the agent, the DNS process keeps running only on hosts that have containers', async () => {
    await second.killShoald('SIGTERM');
    assert.equal((await ask('tasks.web')).length, 3);
    await second.startShoald();
    await first.shoal('service', 'rm', 'probe');
    await waitFor('the containers to be gone', 60_000, async () => {
      const { stdout } = await second.engine('ps', '-aq');
      return stdout.trim() === '';
    });
    await second.killShoald('SIGTERM');
    assert.deepEqual(await answerers(second), []);
    await second.startShoald();
  });

  it('leaving the cluster removes every trace of the DNS process from the host', async () => {
    assert.equal((await answerers(first)).length, 1);
    for (const host of [second, first]) {
      await host.shoal('swarm', 'leave', '--force');
      assert.deepEqual(await answerers(host), []);
      const { stdout } = await host.exec('sh', '-c', 'find /run/shoal -name "names-*" 2>/dev/null || true');
      assert.equal(stdout, '');
    }
  });
}
