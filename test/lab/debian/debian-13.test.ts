/**
 * Three Debian 13 hosts with systemd and ufw follow the README, and run nginx, an application and PostgreSQL from a private
 * registry. The tests build on each other, in the order in which an administrator would do these things.
 */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type Load, startLoad } from '../clients/http-load.ts';
import { realImage } from '../images/real-images.ts';
import { type Registry, registryAddress, startRegistry } from '../images/registry.ts';
import { repositoryRoot, waitFor } from '../lab.ts';
import { startPebble } from '../routes/pebble.ts';
import { type DebianHost, DebianLab, debianLabMissing } from './debian-lab.ts';
import { buildDebianPackage } from './debian-package.ts';
import { firewallScript, readmeCommands, readmeHttpsCommands } from './documented-commands.ts';

const minuteMs = 60_000;
const lab = new DebianLab('shoal-debian', 3);
const [h1, h2, h3] = lab.hosts as [DebianHost, DebianHost, DebianHost];
/** Has the addresses of the hosts, but not that of the switch, which is the client. */
const nodesSubnet = '10.0.0.8/29';

const onAllHosts = (script: string) => Promise.all(lab.hosts.map((host) => host.shell(script)));
const unit = (host: DebianHost, property: string) =>
  host.shell(`systemctl show --value -p ${property} shoald`);
const inTask = (service: string) => `docker exec $(docker ps -q -f name=app_${service} | sed -n 1p)`;
const stackSettings = (version: number) =>
  `export REGISTRY=${registryAddress} VERSION=${version} DATABASE_HOST=${h3.name}`;
const installCommand = () => `cd /mnt; ${readmeCommands(/^apt-get install/)[0]!.replace('amd64', '*')} --yes`;

async function get(host: DebianHost, port: number, ...flags: string[]): Promise<string> {
  const url = `http://${host.address}:${port}/`;
  return (await lab.onSwitch('curl', '-sSf', '--noproxy', '*', '-m', '10', ...flags, url)).stdout;
}

async function fillRegistry(registry: Registry, archives: Readonly<Record<string, string>>): Promise<void> {
  const certificates = `/etc/docker/certs.d/${registryAddress}`;
  await onAllHosts(`mkdir -p ${certificates}; echo '${registry.caCertificate}' >${certificates}/ca.crt`);
  const { name, password } = registry.users[0]!;
  await h2.shell(`echo ${password} | docker login --username ${name} --password-stdin ${registryAddress}`);
  for (const [image, archive] of Object.entries(archives)) {
    const pushed = `${registryAddress}/${image}`;
    await h2.shell(`docker load -i ${lab.share(archive)}
      docker tag ${image}:lab ${pushed}:1
      docker commit --change 'LABEL version=2' $(docker create ${image}:lab) ${pushed}:2
      docker push --all-tags ${pushed}
      docker container prune --force; docker image prune --all --force`);
  }
}

function waitForStack(): Promise<unknown> {
  return waitFor('all tasks of the stack to run', 3 * minuteMs, async () => {
    const services = await h3.shell("shoal stack services app --format '{{.Name}} {{.Replicas}}' | sort");
    assert.equal(services, 'app_app 3/3\napp_db 1/1\napp_proxy 3/3');
    return true;
  });
}

/** Each host passes requests to the nginx of each host, and tasks reach the application by name and the LAN. */
async function assertAllPathsWork(): Promise<void> {
  for (const host of lab.hosts) {
    const proxies = new Set<string>();
    for (let request = 0; request < 30 && proxies.size < lab.hosts.length; request++) {
      proxies.add(await get(host, 80, '-o', '/dev/null', '-w', '%header{x-proxy}'));
    }
    assert.deepEqual([...proxies].sort(), ['h1', 'h2', 'h3'], `the proxies behind ${host.name}`);
  }
  const requests = 'timeout 10 wget -qO- http://app:8000/ && nc -w 10 10.0.0.1 5000 -e true';
  assert.deepEqual(await onAllHosts(`${inTask('proxy')} sh -c '${requests}'`), ['ok', 'ok', 'ok']);
}

/** Sends requests to `hosts` while `action` runs, and requires that none fails. Returns the versions that answered. */
async function withoutFailedRequest(hosts: readonly DebianHost[], action: () => Promise<unknown>) {
  const countRows = async () =>
    Number(await h3.shell(`${inTask('db')} psql -tAc 'select count(*) from visits'`));
  const rowsBefore = await countRows();
  const loads: Load[] = hosts.map(({ address }) => startLoad(lab.enterSwitch, process.env, address, 80, 3));
  const finish = () => Promise.all(loads.map((load) => load.finish()));
  try {
    await waitFor(
      'the first requests',
      minuteMs,
      async () => (await countRows()) > rowsBefore + hosts.length,
    );
    await action();
  } catch (error) {
    await finish();
    throw error;
  }
  const results = await finish();
  const failures = results.flatMap((result) => result.failures);
  assert.equal(
    failures.length,
    0,
    `${failures.length} requests failed: ${JSON.stringify(failures.slice(0, 5))}`,
  );
  const succeeded = results.reduce((sum, result) => sum + result.succeeded, 0);
  assert.equal((await countRows()) - rowsBefore, succeeded, 'each request has added one row');
  return [...new Set(results.flatMap(({ servers }) => Object.keys(servers)))].sort();
}

async function assertKernelsAreAsDesired(): Promise<void> {
  for (const { name } of lab.hosts) {
    await waitFor(`no difference on ${name}`, minuteMs, async () => {
      assert.match(
        await h3.shell(`shoal network diff ${name}`),
        /the kernel has the desired state .*nothing to change$/,
      );
      return true;
    });
  }
}

/** Follows the README behind ufw and firewalld, with pebble as the authority. */
async function assertRouteWorks(): Promise<void> {
  const name = 'shop.example.com';
  const onSwitch = (...command: string[]) => lab.onSwitch(...command);
  const folder = join(lab.sharedDir, 'pebble');
  const { flags, rootFile } = await startPebble({ folder, onSwitch, switchAddress: '10.0.0.1' });
  await lab.setName(name, ...lab.hosts.map(({ address }) => address));
  // The stack publishes port 80.
  await h2.shell('shoal stack rm app');
  const commands = readmeHttpsCommands(flags.map((flag) => flag.replace(lab.sharedDir, '/mnt')));
  await h2.shell(
    commands
      .slice(0, -1)
      .join('\n')
      .replace('nginx:alpine', `--with-registry-auth ${registryAddress}/nginx:2`),
  );
  const curl = ['curl', '-sSf', '--noproxy', '*', '-m', '10', '--cacert', rootFile, `https://${name}/`];
  const request = ({ address }: DebianHost) => onSwitch(...curl, '--connect-to', `::${address}:`);
  for (const host of lab.hosts) await waitFor(`HTTPS on ${host.name}`, minuteMs, () => request(host));

  const processes = () => h1.shell('pgrep -x haproxy');
  const before = await processes();
  await h1.shell(`${installCommand()} --reinstall`);
  await request(h1);
  assert.equal(await processes(), before);
  assert.doesNotMatch(await h1.shell('journalctl -b -u shoald'), /left-over|remains running/);
}

describe('lab: Debian 13 with systemd', function () {
  this.timeout(5 * minuteMs);
  this.bail(true);

  before(async function () {
    this.timeout(15 * minuteMs);
    if (debianLabMissing()) return this.skip();
    const [, nginx, postgres] = await Promise.all([lab.up(), realImage('nginx'), realImage('postgres')]);
    const registry = await startRegistry(join(lab.dataDir, 'registry'), lab.enterSwitch);
    await Promise.all([fillRegistry(registry, { nginx, postgres }), buildDebianPackage(lab.sharedDir)]);
    for (const file of ['compose.yml', 'nginx.conf', 'entrypoint.sh']) {
      await h2.shell(`cp ${lab.share(join(repositoryRoot, 'test/lab/debian/stack', file))} .`);
    }
  });
  after(async () => {
    if (!debianLabMissing()) await lab.down();
  });

  describe('an application behind ufw', () => {
    it('runs after the commands of the README', async () => {
      assert.deepEqual(
        await onAllHosts('findmnt -no OPTIONS /run | grep -o noexec'),
        Array(3).fill('noexec'),
      );
      await onAllHosts(firewallScript('ufw', nodesSubnet).replace('ufw enable', 'ufw --force enable'));
      await onAllHosts(installCommand());
      let token = '';
      // The dashboard runs until it is interrupted.
      for (const line of readmeCommands(/^h\d\$ (?!shoal dashboard)/)) {
        const command = line
          .slice('h1$ '.length)
          .replaceAll('10.77.0.', '10.0.0.')
          .replace(/SWMTKN\S+/, token)
          .replace('nginx:alpine', `${registryAddress}/nginx:1`)
          .replace(/service create|stack deploy/, '$& --with-registry-auth');
        const output = await lab.hosts[Number(line[1]) - 1]!.shell(`${stackSettings(1)}\n${command}`);
        token = /SWMTKN\S+/.exec(output)?.[0] ?? token;
      }
      assert.match(await h2.shell(readmeCommands(/^docker /).join('\n')), /web +replicated +7\/7/);
      for (const host of lab.hosts) assert.match(await get(host, 8080), /^\w+\n$/);
      await h2.shell('shoal service rm web');
      await waitForStack();
      await assertAllPathsWork();
      await assert.rejects(
        get(h1, 2377, '-m', '1'),
        /timed out/i,
        'only nodes reach the port of the cluster',
      );
    });

    it('has no difference between the desired state and the kernels', assertKernelsAreAsDesired);

    it('serves every request during a rolling update', async () => {
      const deploy = 'shoal stack deploy --detach=false --with-registry-auth -c compose.yml app';
      const versions = await withoutFailedRequest(lab.hosts, () =>
        h2.shell(`${stackSettings(2)}\n${deploy}`),
      );
      assert.deepEqual(versions, ['v1', 'v2']);
      const images = await h2.shell("shoal stack ps app -f desired-state=running --format '{{.Image}}'");
      assert.equal(images.match(/(nginx|postgres):2/g)?.length, 6, images);
    });

    it("serves every request at the other hosts while the leader's host reboots", async () => {
      const leader = "shoal node ls --format '{{.Hostname}} {{.ManagerStatus}}' | grep Leader";
      assert.equal(await h3.shell(leader), 'h1 Leader');
      await withoutFailedRequest([h2, h3], async () => {
        await h1.reboot();
        await waitFor('nginx on h1', 2 * minuteMs, () => h1.shell('docker ps | grep "(healthy).*app_proxy"'));
        await waitForStack();
      });
      assert.match(await h1.shell('ufw status'), /Status: active/);
      await assertAllPathsWork();
    });
  });

  describe('firewalld', () => {
    it('passes all traffic of the cluster when it starts after Docker, and after a reload', async () => {
      await h2.shell(
        `ufw disable; systemctl enable --now firewalld\n${firewallScript('firewalld', nodesSubnet)}`,
      );
      await assertAllPathsWork();
      await assert.rejects(get(h2, 2377), /Couldn't connect/, 'only nodes reach the port of the cluster');
      await h2.shell('firewall-cmd --reload');
      await assertAllPathsWork();
      assert.match(await h2.shell('shoal doctor'), /nothing found/);
    });

    it('passes all traffic of the cluster when it starts before Docker, and after a reload', async () => {
      await h2.reboot();
      await waitFor('nginx on h2', 2 * minuteMs, () => h2.shell('docker ps | grep "(healthy).*app_proxy"'));
      await waitForStack();
      assert.equal(await h2.shell('firewall-cmd --get-zone-of-interface docker0'), 'docker');
      await assertAllPathsWork();
      await h2.shell('firewall-cmd --reload');
      await assertAllPathsWork();
      await assertKernelsAreAsDesired();
    });
  });

  describe('the service', () => {
    const configure = (text: string) => h1.shell(`echo '${text}' >/etc/shoal/shoald.json`);
    const journal = (flags: string) =>
      h1.shell(`journalctl --sync; journalctl -q -o cat -t shoald --invocation 0 -u shoald ${flags}`);

    it('names its processes, and protects them but not the tasks when memory runs out', async () => {
      await h2.shell(`shoal service create --name socket --constraint node.hostname==h1 --stop-grace-period 0s \
        --with-registry-auth --mount type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock ${registryAddress}/nginx:2`);
      const scoreOf = (name: string) => h1.shell(`cat /proc/$(pgrep -xo ${name})/oom_score_adj`);
      assert.equal(await unit(h1, 'OOMScoreAdjust'), '-500');
      // The unit of dockerd asks for -500 too. On a machine that withholds CAP_SYS_RESOURCE, neither unit gets it.
      const engine = await scoreOf('dockerd');
      const scores = await Promise.all(['shoald', 'shoal-names', 'shoal-relay'].map(scoreOf));
      assert.deepEqual(scores, [engine, engine, engine]);
      assert.ok(Number(await scoreOf('nginx')) >= 0);
      assert.equal(await h1.shell('pgrep -x shoald'), await unit(h1, 'MainPID'));
    });

    it('keeps its other processes through an upgrade, about which systemd does not warn', async () => {
      const others = 'pgrep -x "shoal-(names|relay)"';
      const [daemon, before] = [await unit(h1, 'MainPID'), await h1.shell(others)];
      await withoutFailedRequest([h1], () => h1.shell(`${installCommand()} --reinstall`));
      assert.notEqual(await unit(h1, 'MainPID'), daemon);
      assert.equal(await h1.shell(others), before);
      assert.doesNotMatch(await h1.shell('journalctl -b -u shoald'), /left-over|remains running/);
    });

    it('is started when its API answers, and writes text with priorities to the journal', async () => {
      await h1.shell('systemctl restart shoald');
      assert.match(await journal('-p info..info'), /^listening for API requests addresses=\["unix:/m);
      assert.doesNotMatch(await journal('-p warning'), /listening for API requests/);
      await configure('{"log-format": "json"}');
      await h1.shell('systemctl restart shoald');
      assert.match(await journal('-p info..info'), /^\{"level":30,.*"msg":"listening for API requests"\}$/m);
    });

    it('fails to start with invalid settings, says why, and is not started again', async () => {
      await configure('{"log-levl": "warn"}');
      await assert.rejects(h1.shell('systemctl restart shoald'), /Job for shoald.service failed/);
      assert.match(await journal('-p err'), /shoald.json: "log-levl" is not a setting of shoald/);
      await assert.rejects(h1.shell('shoal node ls'), /systemctl status shoald/);
      assert.deepEqual([await unit(h1, 'ActiveState'), await unit(h1, 'NRestarts')], ['failed', '0']);
      await assert.rejects(h1.shell(`${installCommand()} --reinstall`), /shoald did not start/);
      await configure('{}');
      await h1.shell('dpkg --configure shoal');
      assert.equal(await h1.shell('systemctl is-active shoald shoald.socket'), 'active\nactive');
    });

    it('has a client that says what it waits for', async () => {
      const output = await h1.shell(`systemctl kill --kill-whom main --signal STOP shoald
        shoal info >info 2>errors &
        timeout 60 sh -c 'until [ -s errors ]; do sleep 0.2; done' || true
        systemctl kill --kill-whom main --signal CONT shoald
        wait $!; cat errors info`);
      assert.match(
        output,
        /^Waiting for the Shoal daemon at \/run\/shoal\/shoal.sock.*systemctl status shoald/,
      );
      assert.match(output, /Swarm: active/);
    });

    it('is started by a request from a member of the group docker, but from no other user', async () => {
      await h1.shell(
        'systemctl stop shoald.socket shoald; rm /run/shoal/shoal.sock; systemctl start shoald.socket',
      );
      const as = (group: string) =>
        h1.shell(`setpriv --reuid nobody --regid ${group} --clear-groups shoal info`);
      await assert.rejects(as('nogroup'), /permission denied/);
      assert.match(await as('docker'), /Swarm: active/);
    });

    it("serves a route over HTTPS with Debian's HAProxy, also through an upgrade", assertRouteWorks);

    it('leaves only the state of a member behind when it is purged', async () => {
      assert.match(await h1.shell('apt-get purge --yes shoal'), /is kept in \/var\/lib\/shoal/);
      const lists =
        'ps -eo comm; ps -o args -C haproxy; nft list tables; ls /run; find /etc/systemd /var/lib/systemd';
      assert.doesNotMatch(await h1.shell(lists), /shoal/);
      // The engine keeps its own rules for the bridges of the containers that still run.
      assert.doesNotMatch(await h1.shell('iptables -S; ip6tables -S'), /SHOAL/);
    });

    it('is not started by an installation that policy-rc.d forbids, and leaves no empty directories', async () => {
      await h1.shell(
        "rm -r /var/lib/shoal; printf '#!/bin/sh\\nexit 101\\n' | install /dev/stdin /usr/sbin/policy-rc.d",
      );
      await h1.shell(installCommand());
      assert.deepEqual(
        [await unit(h1, 'ActiveState'), await unit(h1, 'UnitFileState')],
        ['inactive', 'enabled'],
      );
      await h1.shell('rm /usr/sbin/policy-rc.d; systemctl start shoald; test -d /var/lib/shoal');
      await h1.shell('apt-get purge --yes shoal; test ! -e /var/lib/shoal; test ! -e /run/shoal');
    });
  });
});
