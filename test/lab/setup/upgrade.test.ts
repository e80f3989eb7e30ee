/** `shoal setup --upgrade` upgrades a cluster of the previous release under load. No request may fail, and no container may restart. */
import assert from 'node:assert/strict';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { type Load, startLoad } from '../clients/http-load.ts';
import { debianLabMissing } from '../debian/debian-lab.ts';
import { waitFor } from '../lab.ts';
import { buildPreviousPackage, previousVersion } from '../upgrade/previous-release.ts';
import { SetupLab } from './setup-lab.ts';

const requestsPerSecond = 10;

describe('lab: shoal setup --upgrade', function () {
  this.timeout(900_000);
  const lab = new SetupLab('shoal-lab-setup-upgrade', [[], [], ['sudo-password'], []]);
  const { workstation, hosts } = lab;
  const [h1, h2, h3, h4] = hosts.map(({ address }) => address);
  let previous: string;
  let containers: string[];
  let loads: Load[] = [];

  /** Returns the output, which ends with the exit status. */
  const setup = (flags: string, input = 'sudo-password unlock-key') =>
    workstation.shell(
      `cat ${input} | shoal setup --sudo-password-stdin ${flags} ${lab.destinations.join(' ')} 2>&1 && echo status 0 || echo status $?`,
    );
  const versions = async () =>
    (await workstation.shell("shoal node ls --format '{{.ShoalVersion}}'")).split('\n');
  const upgraded = (output: string) => [...output.matchAll(/^(\S+): upgraded$/gm)].map(([, host]) => host);
  const containersNow = () =>
    Promise.all(
      hosts.map((host) =>
        host.shell("docker inspect -f '{{.Id}} {{.State.StartedAt}} {{.State.Status}}' $(docker ps -aq)"),
      ),
    );

  before(async function () {
    if (debianLabMissing()) return this.skip();
    const [built] = await Promise.all([buildPreviousPackage(), lab.up()]);
    previous = lab.share(built);
    const image = `install -D /mnt/busybox image/bin/busybox; echo ok >image/index.html
      tar -C image -c . | docker import - busybox:lab`;
    await Promise.all(hosts.map((host) => host.shell(image)));
    assert.match(await setup(`--package ${previous} --encrypt=false`, 'sudo-password'), /status 0$/);
    // A longer heartbeat period keeps nodes from being marked down while other tests load the machine.
    await hosts[0]!.shell(`shoal swarm update --autolock --dispatcher-heartbeat 5s >/dev/null
      shoal service create -q --no-resolve-image --name web --mode global --publish 8080:80 --init busybox:lab busybox httpd -f -h /`);
    await workstation.shell('shoal swarm unlock-key -q >unlock-key');
    for (const { address } of hosts)
      await waitFor(`the port on ${address}`, 60_000, () =>
        lab.onSwitch('curl', '-fsm2', `http://${address}:8080/`),
      );
    containers = await containersNow();
    loads = hosts.map(({ address }) =>
      startLoad(lab.enterSwitch, process.env, address, 8080, requestsPerSecond),
    );
  });

  after(async () => {
    await Promise.all(loads.map((load) => load.finish()));
    await lab.down();
  });

  it('upgrades no host without the right unlock key', async () => {
    const output = await setup('--upgrade --yes', 'sudo-password sudo-password');
    assert.match(output, /no host was upgraded: that is not the key.*\nstatus 1$/);
  });

  it('makes a backup, upgrades the worker and the followers, and stops before the last manager', async () => {
    const output = await setup('--upgrade');
    assert.deepEqual(upgraded(output), [h4, h2, h3], output);
    assert.match(output, /run the same command with --yes\nstatus 1$/);
    assert.deepEqual(await versions(), [previousVersion, ...Array(3).fill(packageVersion())]);
    await workstation.shell('shoal backup verify --key-file unlock-key .shoal/backups/*.backup');
  });

  it('continues with a manager that an interruption left locked, and with the last manager', async () => {
    await hosts[1]!.shell('systemctl restart shoald');
    const output = await setup('--upgrade --yes');
    assert.match(output, new RegExp(`^${h2}: finishing the interrupted step$`, 'm'));
    assert.deepEqual(upgraded(output), [h1], output);
    assert.match(output, /status 0$/);
    assert.deepEqual(await versions(), Array(4).fill(packageVersion()));
  });

  it('encrypts with wireguard-go only when it is asked to', async () => {
    const isEncrypted = async () => /Between Nodes: encrypted/.test(await workstation.shell('shoal info'));
    const kind = '{{index .Description.Engine.Labels "shoal.dataplane.encryption"}}';
    const hasKernel = (await workstation.shell(`shoal node inspect h1 -f '${kind}'`)) === 'wireguard';
    assert.equal(await isEncrypted(), hasKernel);
    const output = await setup('--upgrade --encrypt=true');
    assert.match(output, /status 0$/);
    assert.ok(await isEncrypted(), output);
  });

  it('has failed no request and restarted no container', async () => {
    for (const { failures, succeeded } of await Promise.all(loads.map((load) => load.finish()))) {
      assert.deepEqual(failures, []);
      assert.ok(succeeded > 100, `${succeeded} requests`);
    }
    assert.deepEqual(await containersNow(), containers);
  });

  it('refuses to go back to the previous release', async () => {
    assert.match(
      await setup(`--upgrade --package ${previous}`),
      new RegExp(`setup does not go back to ${previousVersion}.*\nstatus 1$`),
    );
  });

  it('has left the unlock key and the join tokens in no log', async () => {
    const search = "{ journalctl; cat /var/log/shoal-setup.log; } | grep -c 'SWMKEY\\|SWMTKN' || true";
    assert.deepEqual(await Promise.all(hosts.map((host) => host.shell(search))), ['0', '0', '0', '0']);
  });
});
