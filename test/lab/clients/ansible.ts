/** Tests Debian's Ansible, with the modules of community.docker on their default settings, against a manager and a worker. */
import assert from 'node:assert/strict';
import { isInstalled } from '../../conda-programs.ts';
import { clientOf, containersOn } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { idle, nodeNamed, runInContainer, serviceOf, waitForRunning } from '../requests.ts';

interface Result {
  readonly changed: boolean;
  readonly nodes?: { Spec: object; Description: { Hostname: string } }[];
}

const [image, ...command] = idle;

export function ansibleTests(labOf: () => Lab): void {
  let lab: Lab;
  let manager: LabHost;

  before(function () {
    if (!isInstalled('ansible')) return this.skip();
    lab = labOf();
    manager = lab.host(1);
  });

  /** Runs one module on the manager. Rejects if the module fails. */
  async function ansible(module: string, args: object): Promise<Result> {
    const environment = [
      `DOCKER_HOST=unix://${manager.shoalSocket}`,
      `HOME=/var/lib/${lab.name}/${manager.name}`,
      'LC_ALL=C.UTF-8',
    ];
    const call = ['ansible', 'localhost', '-m', `community.docker.${module}`, '-a', JSON.stringify(args)];
    const { stdout } = await manager.exec('env', ...environment, ...call).catch((error) => {
      throw new Error(`${error.message}${error.stdout}`);
    });
    // The result follows `localhost | CHANGED =>`.
    return JSON.parse(stdout.slice(stdout.indexOf('{')));
  }

  async function change(module: string, args: object): Promise<void> {
    assert.equal((await ansible(module, args)).changed, true, `${module} has changed nothing`);
  }

  async function changeOnce(module: string, args: object): Promise<void> {
    await change(module, args);
    const second = await ansible(module, args);
    assert.equal(second.changed, false, `the second run of ${module}: ${JSON.stringify(second)}`);
  }

  async function containers(): Promise<{ host: LabHost; id: string }[]> {
    const onHost = async (host: LabHost) => (await containersOn(host)).map((id) => ({ host, id }));
    return (await Promise.all(lab.hosts.map(onHost))).flat();
  }

  /** Waits until the cluster has exactly `count` containers, and `script` prints `text` in each. */
  function waitForOutput(count: number, script: string, text: string): Promise<boolean> {
    return waitFor(`${count} containers to print ${text}`, 60_000, async () => {
      const running = await containers();
      const outputs = running.map(({ host, id }) => runInContainer(host, id, 'sh', '-c', script));
      assert.deepEqual(await Promise.all(outputs), Array(count).fill(`${text}\n`));
      return true;
    });
  }

  function waitForNoContainers(): Promise<boolean> {
    return waitFor('all containers to be gone', 60_000, async () => (await containers()).length === 0);
  }

  function assertGone(path: string): Promise<void> {
    return assert.rejects(clientOf(manager).get(path), /not found/);
  }

  describe('docker_swarm_service', () => {
    const name = 'ansible-app';
    const service = {
      name,
      image,
      command,
      replicas: 2,
      env: { RELEASE: 'one' },
      labels: { team: 'shop' },
      networks: ['ansible-net'],
      secrets: [{ secret_name: 'ansible-secret' }],
      configs: [{ config_name: 'ansible-config', filename: '/greeting' }],
      publish: [{ published_port: 8090, target_port: 80 }],
      limits: { memory: '64M' },
      restart_config: { condition: 'any', delay: '1s' },
      update_config: { parallelism: 2, monitor: '1s' },
    };
    const updated = { ...service, replicas: 3, env: { RELEASE: 'two' } };
    const script = 'echo $RELEASE $(cat /greeting) $(cat /run/secrets/ansible-secret)';

    it('creates a service with a network, a secret and a config, and second runs change nothing', async () => {
      await changeOnce('docker_network', { name: 'ansible-net', driver: 'overlay' });
      await changeOnce('docker_secret', { name: 'ansible-secret', data: 'hush' });
      await changeOnce('docker_config', { name: 'ansible-config', data: 'hello' });
      await changeOnce('docker_swarm_service', service);
      await waitForOutput(2, script, 'one hello hush');
      await waitForOutput(2, `nslookup -type=a tasks.${name}. | grep -c ^Name:`, '2');
      assert.equal((await serviceOf(manager, name)).Endpoint.Ports?.[0]?.PublishedPort, 8090);
    });

    it('updates and scales the service', async () => {
      await changeOnce('docker_swarm_service', updated);
      await waitForOutput(3, script, 'two hello hush');
    });

    it('replaces all containers with force_update, and a later --force does so again', async () => {
      for (const force of [
        () => change('docker_swarm_service', { ...updated, force_update: true }),
        () => manager.docker('service', 'update', '--detach', '--force', name),
      ]) {
        await waitFor('the last update to complete', 60_000, async () => {
          return (await serviceOf(manager, name)).UpdateStatus?.State === 'completed';
        });
        const old = (await containers()).map(({ id }) => id);
        await force();
        await waitFor('three new containers', 60_000, async () => {
          const running = await containers();
          return running.length === 3 && running.every(({ id }) => !old.includes(id));
        });
      }
    });

    it('removes the service and its objects', async () => {
      await change('docker_swarm_service', { name, state: 'absent' });
      await assertGone(`/services/${name}`);
      await waitForNoContainers();
      for (const [kind, object] of [
        ['secret', 'ansible-secret'],
        ['config', 'ansible-config'],
        ['network', 'ansible-net'],
      ]) {
        await change(`docker_${kind}`, { name: object, state: 'absent' });
        await assertGone(`/${kind}s/${object}`);
      }
    });
  });

  describe('docker_node and docker_stack', () => {
    const stack = (RELEASE: string) => {
      const deploy = { placement: { constraints: ['node.labels.disk==ssd'] } };
      const web = { image, command, environment: { RELEASE }, deploy };
      return { name: 'ansible', compose: [{ version: '3.8', services: { web } }] };
    };

    it('labels a node, and docker_node_info shows the label', async () => {
      await changeOnce('docker_node', { hostname: 'h2', labels: { disk: 'ssd' } });
      const { Spec } = await nodeNamed(manager, 'h2');
      assert.deepEqual(Spec.Labels, { disk: 'ssd' });
      const { nodes = [] } = await ansible('docker_node_info', { self: false });
      assert.deepEqual(nodes.map(({ Description }) => Description.Hostname).sort(), ['h1', 'h2']);
      assert.deepEqual(nodes.find(({ Description }) => Description.Hostname === 'h2')?.Spec, Spec);
    });

    it('deploys a stack to that node, keeps its task in a second run, and updates it', async () => {
      await change('docker_stack', stack('one'));
      const [task] = await waitForRunning(manager, 'ansible_web', 1);
      assert.equal(task!.NodeID, (await nodeNamed(manager, 'h2')).ID);
      const second = await ansible('docker_stack', stack('one'));
      assert.equal(second.changed, false, JSON.stringify(second));
      assert.equal((await waitForRunning(manager, 'ansible_web', 1))[0]!.ID, task!.ID);
      await change('docker_stack', stack('two'));
      await waitForOutput(1, 'echo $RELEASE', 'two');
    });

    it('drains the node and activates it again', async () => {
      await changeOnce('docker_node', { hostname: 'h2', availability: 'drain' });
      await waitForNoContainers();
      await change('docker_node', { hostname: 'h2', availability: 'active' });
      await waitForOutput(1, 'echo $RELEASE', 'two');
    });

    it('removes the stack and the label', async () => {
      await changeOnce('docker_stack', { name: 'ansible', state: 'absent' });
      await assertGone('/services/ansible_web');
      await waitForNoContainers();
      await assertGone('/networks/ansible_default');
      await change('docker_node', { hostname: 'h2', labels_to_remove: ['disk'] });
      assert.deepEqual((await nodeNamed(manager, 'h2')).Spec.Labels, {});
    });
  });
}
