/**
 * Three Debian 13 hosts with systemd and ufw and a workstation follow the README, docs/setup.md and docs/getting-started.md, deploy the examples, and run nginx, an
 * application and PostgreSQL from a private registry. The tests build on each other. ../setup/setup.test.ts has the tutorial's first two steps.
 */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type Load, startLoad } from '../clients/http-load.ts';
import { registryAddress } from '../images/registry.ts';
import { repositoryRoot, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { SetupLab } from '../setup/setup-lab.ts';
import { type DebianHost, debianLabMissing } from './debian-lab.ts';
import { buildDebianPackage } from './debian-package.ts';
import { firewallScript, readmeCommands } from './documented-commands.ts';
import { type Internet, startInternet, tutorialTests } from './getting-started.ts';
import { useLabImages } from './reader.ts';
import { rebootTests } from './reboots.ts';

const minuteMs = 60_000;
const lab = new SetupLab('shoal-debian', [[], [], []], { buildsImages: true });
const { workstation } = lab;
const [h1, h2, h3] = lab.hosts as [DebianHost, DebianHost, DebianHost];
/** This subnet contains the hosts but not the switch, which acts as the client. */
const nodesSubnet = '10.0.0.8/29';

let internet: Internet;

const onAllHosts = (script: string) => Promise.all(lab.hosts.map((host) => host.shell(script)));
const unit = (host: DebianHost, property: string) =>
  host.shell(`systemctl show --value -p ${property} shoald`);
const inTask = (service: string) => `docker exec $(docker ps -q -f name=app_${service} | sed -n 1p)`;
const stackSettings = (version: number) =>
  `export REGISTRY=${registryAddress} VERSION=${version} DATABASE_HOST=${h3.name}`;
const installCommand = 'apt-get install --yes /mnt/shoal_*.deb';

async function get(host: DebianHost, port: number, ...flags: string[]): Promise<string> {
  const url = `http://${host.address}:${port}/`;
  return (await lab.onSwitch('curl', '-sSf', '--noproxy', '*', '-m', '10', ...flags, url)).stdout;
}

function waitForStack(): Promise<unknown> {
  return waitFor('all tasks of the stack to run', 3 * minuteMs, async () => {
    const services = await h3.shell("shoal stack services app --format '{{.Name}} {{.Replicas}}' | sort");
    assert.equal(services, 'app_app 3/3\napp_db 1/1\napp_proxy 3/3');
    return true;
  });
}

/** Checks that each host forwards requests to nginx on all hosts. Also checks that tasks reach the LAN, and reach the application by name. */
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
  safety.equal((await countRows()) - rowsBefore, succeeded, 'each request has added one row');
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

function guideTests(): void {
  const copyExample = (name: string) =>
    h1.shell(`cp -r /usr/share/doc/shoal/deploy/examples/${name} . && cd ${name} && ${useLabImages}`);

  it('a CI user who is limited to one stack can deploy that stack', async () => {
    const page = 'guides/deploy-from-ci.md';
    await copyExample('site');
    const user = (await internet.reader.follow(page, 'Create the user')).trim().split('\n').at(-1);
    await internet.reader.follow(page, 'Deploy', `cd site; SHOAL_USER=${user}`);
    assert.equal(await get(h3, 8080), 'Hello from Shoal\n');
    await h1.shell('rm /etc/shoal/shoald.json');
  });

  it('a Docker Compose project moves to Shoal together with its data', async () => {
    const count = (program: string) =>
      h1.shell(`cd counter; ${program} compose exec -T redis redis-cli incr n`);
    await copyExample('counter');
    await h1.shell('cd counter; docker compose up -d');
    assert.equal(await waitFor('Redis', minuteMs, async () => /^\d+$/.exec(await count('docker'))?.[0]), '1');
    await internet.reader.follow('guides/moving.md', 'From Docker Compose', 'cd counter');
    assert.equal(await count('shoal'), '2');
  });
}

describe('lab: Debian 13 with systemd', function () {
  this.timeout(5 * minuteMs);
  this.bail(true);

  before(async function () {
    this.timeout(15 * minuteMs);
    if (debianLabMissing()) return this.skip();
    await lab.up();
    [internet] = await Promise.all([
      startInternet(lab, ['nginx', 'postgres', 'redis']),
      buildDebianPackage(lab.sharedDir),
    ]);
    for (const file of ['compose.yml', 'nginx.conf', 'entrypoint.sh']) {
      const copy = `cp ${lab.share(join(repositoryRoot, 'test/lab/debian/stack', file))} .`;
      await Promise.all([h2.shell(copy), workstation.shell(copy)]);
    }
  });
  after(async () => {
    if (!debianLabMissing()) await lab.down();
  });

  describe('an application behind ufw', () => {
    it('runs after the user creates the cluster by hand and follows the README’s commands', async () => {
      assert.deepEqual(
        await onAllHosts('findmnt -no OPTIONS /run | grep -o noexec'),
        Array(3).fill('noexec'),
      );
      await onAllHosts(firewallScript('ufw', nodesSubnet).replace('ufw enable', 'ufw --force enable'));
      await internet.reader.follow('setup.md', 'Installing by hand');
      await workstation.shell(`shoal context create shoal ssh://${lab.destinations.join(' ssh://')}
        shoal context use shoal`);
      for (const line of readmeCommands(/^shoal /)) {
        const command = line
          .replace('nginx:alpine', `${registryAddress}/nginx:1`)
          .replace(/service create|stack deploy/, '$& --with-registry-auth');
        await workstation.shell(`${stackSettings(1)}\n${command}`);
      }
      assert.match(await workstation.shell(readmeCommands(/^docker /).join('\n')), /web +replicated +7\/7/);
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

    it('each host’s kernel matches the desired network state', assertKernelsAreAsDesired);

    it('serves every request during a rolling update', async () => {
      const deploy = 'shoal stack deploy --detach=false --with-registry-auth -c compose.yml app';
      const versions = await withoutFailedRequest(lab.hosts, () =>
        h2.shell(`${stackSettings(2)}\n${deploy}`),
      );
      assert.deepEqual(versions, ['v1', 'v2']);
      const images = await h2.shell("shoal stack ps app -f desired-state=running --format '{{.Image}}'");
      assert.equal(images.match(/(nginx|postgres):2/g)?.length, 6, images);
    });

    it("serves every request to the other hosts while the leader's host reboots", async () => {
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
    it('allows all cluster traffic when firewalld starts after Docker, and still does after a reload', async () => {
      await h2.shell(
        `ufw disable; systemctl enable --now firewalld\n${firewallScript('firewalld', nodesSubnet)}`,
      );
      await assertAllPathsWork();
      await assert.rejects(get(h2, 2377), /Couldn't connect/, 'only nodes reach the port of the cluster');
      await h2.shell('firewall-cmd --reload');
      await assertAllPathsWork();
      assert.match(await h2.shell('shoal doctor'), /nothing found/);
    });

    it('allows all cluster traffic when firewalld starts before Docker, and still does after a reload', async () => {
      // A command that still runs must not keep the host from shutting down.
      await Promise.all([assert.rejects(h2.shell('sleep 600')), h2.reboot()]);
      await waitFor('nginx on h2', 2 * minuteMs, () => h2.shell('docker ps | grep "(healthy).*app_proxy"'));
      await waitForStack();
      assert.equal(await h2.shell('firewall-cmd --get-zone-of-interface docker0'), 'docker');
      await assertAllPathsWork();
      await h2.shell('firewall-cmd --reload');
      await assertAllPathsWork();
      await assertKernelsAreAsDesired();
    });
  });

  describe('the systemd service', () => {
    const configure = (text: string) => h1.shell(`echo '${text}' >/etc/shoal/shoald.json`);
    const journal = (flags: string) =>
      h1.shell(`journalctl --sync; journalctl -q -o cat -t shoald --invocation 0 -u shoald ${flags}`);

    it('gives Shoal’s processes their own names and protects them from the OOM killer, but doesn’t protect tasks', async () => {
      await h2.shell(`shoal service create --name socket --constraint node.hostname==h1 --stop-grace-period 0s \
        --with-registry-auth --mount type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock ${registryAddress}/nginx:2`);
      const scoreOf = (name: string) => h1.shell(`cat /proc/$(pgrep -xo ${name})/oom_score_adj`);
      assert.equal(await unit(h1, 'OOMScoreAdjust'), '-500');
      // Compares the OOM score with dockerd's score. Both units request -500, but neither gets it without CAP_SYS_RESOURCE.
      const engine = await scoreOf('dockerd');
      const scores = await Promise.all(['shoald', 'shoal-names', 'shoal-relay'].map(scoreOf));
      assert.deepEqual(scores, [engine, engine, engine]);
      assert.ok(Number(await scoreOf('nginx')) >= 0);
      assert.equal(await h1.shell('pgrep -x shoald'), await unit(h1, 'MainPID'));
    });

    it('keeps its helper processes through an upgrade, without warnings from systemd', async () => {
      const others = 'pgrep -x "shoal-(names|relay)"';
      const [daemon, before] = [await unit(h1, 'MainPID'), await h1.shell(others)];
      await withoutFailedRequest([h1], () => h1.shell(`${installCommand} --reinstall`));
      assert.notEqual(await unit(h1, 'MainPID'), daemon);
      assert.equal(await h1.shell(others), before);
      assert.doesNotMatch(await h1.shell('journalctl -b -u shoald'), /left-over|remains running/);
    });

    it('counts as started once the API answers, and writes text logs with priorities to the journal', async () => {
      await h1.shell('systemctl restart shoald');
      assert.match(await journal('-p info..info'), /^listening for API requests addresses=\["unix:/m);
      assert.doesNotMatch(await journal('-p warning'), /listening for API requests/);
      await configure('{"log-format": "json"}');
      await h1.shell('systemctl restart shoald');
      assert.match(await journal('-p info..info'), /^\{"level":30,.*"msg":"listening for API requests"\}$/m);
    });

    it('fails to start when the settings are invalid, gives the reason, and is not restarted', async () => {
      await configure('{"log-levl": "warn"}');
      await assert.rejects(h1.shell('systemctl restart shoald'), /Job for shoald.service failed/);
      assert.match(await journal('-p err'), /shoald.json: "log-levl" is not a setting of shoald/);
      await assert.rejects(h1.shell('shoal node ls'), /systemctl status shoald/);
      assert.deepEqual([await unit(h1, 'ActiveState'), await unit(h1, 'NRestarts')], ['failed', '0']);
      await assert.rejects(h1.shell(`${installCommand} --reinstall`), /shoald did not start/);
      await configure('{}');
      await h1.shell('dpkg --configure shoal');
      assert.equal(await h1.shell('systemctl is-active shoald shoald.socket'), 'active\nactive');
    });

    it('while the daemon is frozen, the client prints what it is waiting for', async () => {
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

    it('starts when a member of the docker group sends a request, but not when another user does', async () => {
      await h1.shell(
        'systemctl stop shoald.socket shoald; rm /run/shoal/shoal.sock; systemctl start shoald.socket',
      );
      const as = (group: string) =>
        h1.shell(`setpriv --reuid nobody --regid ${group} --clear-groups shoal info`);
      await safety.rejects(as('nogroup'), /permission denied/);
      assert.match(await as('docker'), /Swarm: active/);
    });
  });

  describe('shoal node reboot', () => {
    // Routes need the stack's port 80.
    before(() => h1.shell('shoal stack rm app'));
    rebootTests(lab, `${registryAddress}/nginx:2`);
  });

  describe('getting started', () => tutorialTests(lab, () => internet));
  describe('the guides', guideTests);

  describe('the package', () => {
    it('leaves only the node’s cluster state behind when it is purged', async () => {
      assert.match(await h1.shell('apt-get purge --yes shoal'), /is kept in \/var\/lib\/shoal/);
      const lists =
        'ps -eo comm; ps -o args -C haproxy; nft list tables; ls /run; find /etc/systemd /var/lib/systemd';
      assert.doesNotMatch(await h1.shell(lists), /shoal/);
      // Only Shoal's rules must be gone. The engine keeps its own rules for bridges that still have running containers.
      assert.doesNotMatch(await h1.shell('iptables -S; ip6tables -S'), /SHOAL/);
    });

    it('does not start the daemon when policy-rc.d forbids that, and leaves no empty directories', async () => {
      await h1.shell(
        "rm -r /var/lib/shoal; printf '#!/bin/sh\\nexit 101\\n' | install /dev/stdin /usr/sbin/policy-rc.d",
      );
      await h1.shell(installCommand);
      assert.deepEqual(
        [await unit(h1, 'ActiveState'), await unit(h1, 'UnitFileState')],
        ['inactive', 'enabled'],
      );
      await h1.shell('rm /usr/sbin/policy-rc.d; systemctl start shoald; test -d /var/lib/shoal');
      await h1.shell('apt-get purge --yes shoal; test ! -e /var/lib/shoal; test ! -e /run/shoal');
    });
  });
});
