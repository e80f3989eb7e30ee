/** The tools and scripts of a Swarm keep working after `shoal setup --from-swarm`, a reboot and an undo. The tests build on each other. */
import assert from 'node:assert/strict';
import { waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { boundMs, swarmLabMissing } from './swarm/swarm-lab.ts';
import { compose, ToolsLab } from './tools/tools-lab.ts';

describe('lab: tools and scripts after shoal setup --from-swarm', function () {
  this.timeout(10 * 60_000);
  const lab = new ToolsLab('shoal-swarm-tools');
  const { manager, worker } = lab;
  let original: Awaited<ReturnType<typeof identities>>;

  const identities = async () => ({
    objects: await manager.shell(`docker info -f '{{.Swarm.Cluster.ID}} {{.Swarm.NodeID}}'
      for kind in node service secret config; do docker $kind ls -q | sort; done
      docker network ls -q --no-trunc -f driver=overlay | sort`),
    constraints: await manager.shell(
      "docker service inspect -f '{{.Spec.TaskTemplate.Placement.Constraints}}' site",
    ),
    containers: await lab.onHosts(
      'docker ps -a --format \'{{.Names}} {{.ID}} {{.State}}\' | grep -E "^(traefik|blog|stopped)" | sort',
    ),
  });

  async function answers(what: string, expected: string, ask: () => Promise<string>): Promise<void> {
    await waitFor(what, boundMs, async () => {
      assert.equal(await ask(), expected);
      return true;
    });
  }

  function traefikAnswers(): Promise<void> {
    const request = ['-sSf', '--noproxy', '*', '-m', '5', '-H', 'Host: site.lab.test', manager.address];
    return answers('Traefik', 'site:1\n', async () => (await lab.onSwitch('curl', ...request)).stdout);
  }

  /** `release` is the page that the deploy script builds. */
  async function assertToolsWork(release: string): Promise<void> {
    await answers('all tasks', '', () =>
      manager.shell("docker service ls --format '{{.Name}} {{.Replicas}}' | sed '/ 1.1$/d'"),
    );
    await traefikAnswers();
    await manager.shell(`/mnt/tools/deploy.sh ${release}`);
    const fromBlog = (name: string) => () => worker.shell(`docker exec blog-proxy-1 timeout 5 get ${name}`);
    await answers('the new release', release, fromBlog('shop_app'));
    await answers('the project’s own container', 'site:1', fromBlog('db'));
    await answers('a public name', 'Address: 192.0.2.7', () =>
      worker.shell('docker exec blog-proxy-1 nslookup -type=a files.lab.test. | grep 192.0.2'),
    );
    for (const name of ['blog', 'blog-proxy-1', '10.20.5.200'])
      await answers(name, 'site:1', () =>
        manager.shell(`docker exec "$(docker ps -q -f name=shop_app)" timeout 5 get ${name}`),
      );
    assert.match(
      await manager.shell(`pid=$(docker inspect -f '{{.State.Pid}}' "$(docker ps -q -f name=panel)")
        curl -sS --unix-socket /proc/$pid/root/var/run/docker.sock http://docker/services/site`),
      /"Name":"site"/,
    );
    assert.equal(await manager.shell('docker start -a stopped'), 'site:1');
    const overSsh = `DOCKER_HOST=ssh://${lab.destinations[0]} docker node ls --format '{{.Hostname}}'`;
    assert.equal(await lab.workstation.shell(overSsh), 'h1\nh2');
    await worker.shell(`${compose} up -d`);
    assert.deepEqual(await identities(), original);
  }

  /** Commands for containers work, and those for the cluster are refused. */
  async function assertOnlyContainersAnswer(): Promise<void> {
    assert.match(await manager.shell('timeout 20 docker ps'), /traefik/);
    await manager.shell('timeout 20 docker logs traefik');
    assert.equal(await manager.shell('echo input | timeout 20 docker exec -i traefik cat'), 'input');
    await assert.rejects(manager.shell('docker service ls'), /shoald does not answer on this host/);
    await safety.rejects(
      manager.shell('docker swarm init --advertise-addr 10.0.0.11'),
      /shoald does not answer/,
    );
    await safety.rejects(manager.shell('docker run --rm --network public base:1 true'), /no available IPv4/);
    assert.equal(await manager.shell('docker run --rm base:1 echo runs'), 'runs');
    assert.equal(await manager.shell("docker info -f '{{.Swarm.LocalNodeState}}'"), 'error');
  }

  const nodesAnswer = () => answers('the cluster', '2', () => manager.shell('docker node ls -q | wc -l'));

  before(async function () {
    if (swarmLabMissing()) return this.skip();
    await lab.up();
    await lab.setName('files.lab.test', '192.0.2.7');
    await waitFor('the proxy', boundMs, () => worker.shell('docker exec blog-proxy-1 get 127.0.0.1'));
    await manager.shell('docker start -a stopped');
    original = await identities();
    await assertToolsWork('swarm');
  });
  after(async () => {
    if (!swarmLabMissing()) await lab.down();
  });

  it('names in the plan what will change, and what declining the socket would break', async () => {
    const plan = await lab.setUp('--from-swarm --dry-run');
    for (const line of [
      /let \/var\/run\/docker.sock serve the cluster too/,
      /stop and reconnect stopped, traefik\. Docker restarts/,
      /service billing: its run would be stopped and begin again/,
      /service site names 172\.18\.0\.1,/,
      /firewall’s rule "-A INPUT -s 172\.18\.0\.0\/16 /,
      /registry:5000\/private:1@\S+ can’t be pulled .* so private will run the cluster’s copy/,
    ])
      assert.match(plan, line);
    const declined = await lab.setUp('--from-swarm --dry-run --docker-socket engine');
    assert.doesNotMatch(declined, /serve the cluster too/);
    assert.match(declined, /container traefik will no longer see the cluster/);
  });

  it('takes the Swarm over without a refusal, and keeps the IDs, the containers and the images', async () => {
    const output = await lab.setUp('--from-swarm --yes');
    await assertToolsWork('shoal');
    const update = /"(docker service update --image \S+site:1) site"/.exec(output)![1];
    await manager.shell(`docker service create --name copy --constraint node.role==manager --stop-signal KILL base:1 sleep 1d
      ${update} copy; docker service update --constraint-rm node.role==manager --constraint-add node.role==worker private`);
    assert.equal(
      await manager.shell('docker exec "$(docker ps -q -f name=copy)" cat /www/index.html'),
      'site:1',
    );
    await manager.shell('docker service rm copy; docker service rollback private');
  });

  it('passes on commands in tasks of other nodes, and gives a task the engine alone on request', async () => {
    const task = await manager.shell('docker service ps -q --no-trunc -f desired-state=running site');
    assert.equal(
      await manager.shell(`echo input | docker exec -i ${task} cat /run/secrets/key -`),
      'secret\ninput',
    );
    await manager.shell('docker service update --label-add shoal.docker-socket=engine --force panel');
    const sources = 'docker inspect -f "{{range .Mounts}}{{.Source}}{{end}}" "$(docker ps -q -f name=panel)"';
    assert.equal(await manager.shell(sources), '/run/docker-engine.sock');
    await manager.shell('docker service rollback panel');
  });

  it('admits only the users of the engine’s socket', async () => {
    await manager.shell('useradd -m outsider; useradd -m -G docker member');
    await safety.rejects(manager.shell('docker ps', 'outsider'), /permission denied/);
    await manager.shell('docker node ls', 'member');
  });

  it('serves containers while shoald is stopped or hung', async () => {
    await manager.shell('systemctl stop shoald');
    await assertOnlyContainersAnswer();
    assert.equal(await manager.shell('systemctl is-active shoald || true'), 'inactive');
    await manager.shell('systemctl start shoald');
    await nodesAnswer();
    // The daemon's watchdog would end the hang.
    const signal = (name: string) =>
      manager.shell(`pkill -${name} -P "$(pgrep -x shoald)" perl; pkill -${name} -x shoald`);
    await signal('STOP');
    await assertOnlyContainersAnswer().finally(() => signal('CONT'));
    await nodesAnswer();
  });

  it('outlasts the relay’s process, an upgrade of Docker and a reboot', async () => {
    await manager.shell('systemctl kill --signal KILL shoal-relay');
    await nodesAnswer();
    await manager.shell(`docker run -d --name late --restart always --stop-signal KILL base:1 sleep 1d
      docker network connect public late`);
    const lateResolves = () =>
      answers('a connected container', 'site:1', () => manager.shell('docker exec late timeout 5 get site'));
    await lateResolves();
    await manager.shell(
      'apt-get -q update; apt-get install -qy --reinstall docker.io; systemctl restart docker.socket docker',
    );
    await nodesAnswer();
    await traefikAnswers();
    await lateResolves();
    await manager.shell('docker rm -f late');
    await Promise.all([manager.reboot(), worker.reboot()]);
    // As swarm-cronjob would start the next run.
    await nodesAnswer();
    await manager.shell('docker service update -d --force billing');
    await assertToolsWork('rebooted');
  });

  it('brings the Swarm back with its socket, its containers, and the gateway bridge and an image’s name that a prune has removed', async () => {
    await lab.onHosts('docker network prune --force; ! docker network inspect docker_gwbridge');
    await manager.shell('docker service update --image shoal.internal/before-shoal/site:1 site');
    const [host] = (
      await manager.shell("docker service ps -f desired-state=running --format '{{.Node}}' site")
    ).split('\n');
    const holder = host === 'h1' ? manager : worker;
    // This is what `docker image prune -a` does to the name.
    await holder.shell('docker rmi --force site:1');
    // So does a deploy of the old stack file.
    await manager.shell('docker service update -d --no-resolve-image --image site:1 site');
    await waitFor('doctor to name the copy', boundMs, async () =>
      /--image shoal.internal\/before-shoal\/site:1 site/.test(await manager.shell('shoal doctor || true')),
    );
    await lab.setUp('--from-swarm --undo --yes');
    await holder.shell('docker image inspect site:1');
    await lab.onHosts('test ! -e /run/docker-engine.sock; test ! -e /etc/systemd/system/docker.socket.d');
    await assertToolsWork('undone');
    const bridge = 'ip -o link show docker_gwbridge; ip -o -4 address show docker_gwbridge';
    for (const output of await lab.onHosts(bridge)) assert.match(output, /mtu 1400 .* 172\.18\.0\.1\/16/s);
    assert.equal(await manager.shell("docker inspect -f '{{.HostConfig.Dns}}' traefik"), '[]');
  });

  it('gives the socket to another cluster only on request, and takes it back with the package', async () => {
    await worker.shell(`${compose} down; docker swarm leave`);
    await manager.shell('docker swarm leave --force; docker rm -f traefik');
    await manager.shell(
      'docker run -d --name tool --stop-signal KILL -v /var/run/docker.sock:/socket base:1 sleep 1d',
    );
    const state = () =>
      manager.shell(`pid=$(docker inspect -f '{{.State.Pid}}' tool)
        curl -sS --unix-socket /proc/$pid/root/socket http://docker/info | grep -oP '"LocalNodeState":"\\K\\w+'`);
    const expect = async (flags: string, expected: string) => {
      await lab.setUp(flags);
      assert.equal(await state(), expected);
    };
    await expect('', 'inactive');
    await expect('--docker-socket cluster', 'active');
    await expect('--docker-socket engine', 'inactive');
    await expect('--docker-socket cluster', 'active');
    await manager.shell('apt-get remove -qy shoal');
    assert.equal(await state(), 'inactive');
    await manager.shell('systemctl restart docker; docker ps');
  });
});
