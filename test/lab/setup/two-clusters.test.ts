/**
 * One workstation has the clusters prod and staging, which both run a stack named shop. Managers lose power during deploys, and one is reinstalled into
 * the other cluster. The tests build on each other. SHOAL_SEED chooses the times of the power cuts.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { randomSeed, seededRandom } from '../../simulation/effects/random.ts';
import { type DebianHost, debianLabMissing } from '../debian/debian-lab.ts';
import { buildDebianPackage } from '../debian/debian-package.ts';
import { waitFor } from '../lab.ts';
import { assertClusterIsComplete, setupCommand } from './checks.ts';
import { SetupLab } from './setup-lab.ts';

const minuteMs = 60_000;
const seed = Number(process.env.SHOAL_SEED ?? randomSeed());
const lab = new SetupLab('shoal-setup-two-clusters', [['sudo'], ['sudo'], ['sudo'], []]);
const { workstation } = lab;
const prod = lab.hosts.slice(0, 3);
const staging = lab.hosts[3]!;

const setupWords = (flags: string, hosts: readonly DebianHost[]) =>
  [flags, '--package /mnt/shoal_*.deb', ...hosts.map((host) => lab.serverOf(host).destination)].join(' ');
const setup = (flags: string, hosts: readonly DebianHost[]) =>
  workstation.shell(setupCommand(setupWords(flags, hosts)));

/** Deploys a stack whose only service has this name. Without tasks it needs no image. */
function deployCommand(service: string, shoal = 'shoal', more = ''): string {
  return `printf '%s\\n' '${more}' 'services: { ${service}: { image: unused, deploy: { replicas: 0 } } }' >${service}.yml
    ${shoal} stack deploy --prune --detach=false --resolve-image never -c ${service}.yml shop 2>&1`;
}

/** Asks a manager on its own host, so that the answer doesn't depend on the workstation's contexts. */
function askOn(host: DebianHost, command: string): Promise<string> {
  return waitFor(`an answer from ${host.name}`, minuteMs, () => host.shell(command));
}

function servicesOn(host: DebianHost): Promise<string> {
  return askOn(host, "shoal service ls --format '{{.Name}}'");
}

async function managerInUse(): Promise<DebianHost> {
  const name = await workstation.shell("shoal --context prod info --format '{{.Name}}'");
  return prod.find((host) => host.name === name) ?? assert.fail(`prod answers at ${name}`);
}

function clusterTests(): void {
  it('grows one cluster from two hosts to three, and promotes its workers only when asked to', async () => {
    await setup('--context prod', prod.slice(0, 2));
    assert.match(await setup('', prod), /--managers 3/);
    const terminal = workstation.terminal(`shoal setup ${setupWords('', prod)}`);
    await terminal.until(/Promote .*\? \[y\/N\]/, minuteMs);
    terminal.type('y\r');
    assert.equal(await terminal.ended, 0, terminal.shown);
    await assertClusterIsComplete(lab, prod);
  });

  it('asks before it creates a second cluster, and says in its last line that commands still go to the first', async () => {
    const terminal = workstation.terminal(`shoal setup ${setupWords('--context staging', [staging])}`);
    await terminal.until(/Create another cluster\? \[y\/N\]/, minuteMs);
    await staging.shell('test ! -e /usr/bin/shoal');
    terminal.type('y\r');
    assert.equal(await terminal.ended, 0, terminal.shown);
    assert.match(terminal.shown.trim().split('\n').at(-1)!, /still connects to cluster prod/);
  });

  it('deploys each stack to the cluster that the command names on standard error', async () => {
    assert.match(await workstation.shell(deployCommand('first')), /\bprod\b/);
    assert.match(await workstation.shell(deployCommand('second', 'shoal --context staging')), /\bstaging\b/);
    assert.deepEqual([await servicesOn(prod[0]!), await servicesOn(staging)], ['shop_first', 'shop_second']);
  });

  it('refuses a project in another cluster than the one it names', async () => {
    await assert.rejects(
      workstation.shell(deployCommand('tied', 'shoal --context staging', 'x-shoal-context: prod')),
      /Error: .*prod/,
    );
    assert.deepEqual([await servicesOn(prod[0]!), await servicesOn(staging)], ['shop_first', 'shop_second']);
  });
}

/** A shared login keeps sshd's old settings. The client logs in again once its known hosts have changed. */
async function changeSshd(script: string): Promise<void> {
  await Promise.all(prod.map((host) => host.shell(`${script}\nsystemctl reload ssh`)));
  await workstation.shell('touch ~/.ssh/known_hosts');
}

/**
 * A repeated deploy of the same file changes nothing, and would not show in the history. So after each cut, a colleague deploys another file at once.
 * In every other round the cut comes between the commit and the response, where a client is most tempted to repeat its request.
 */
function powerCutTests(): void {
  const random = seededRandom(seed);
  let deployMs: number;

  before(async () => {
    // Each host holds back its responses, so that they are lost with its power.
    const delay = 'while (sysread STDIN, $_, 65536) { select undef, undef, undef, 0.3; syswrite STDOUT, $_ }';
    const script = `cat >/etc/ssh/sshd_config.d/slow.conf <<'END'
ForceCommand sh -c "$SSH_ORIGINAL_COMMAND" | perl -e '${delay}'
END`;
    await changeSshd(script);
    const beganMs = performance.now();
    await workstation.shell(deployCommand('round0'));
    deployMs = performance.now() - beganMs;
  });
  after(() => changeSshd('rm /etc/ssh/sshd_config.d/slow.conf'));

  for (let round = 1; round <= 10; round++) {
    const losesResponse = round % 2 === 1;
    it(`${round}: ${losesResponse ? 'between the commit and the response' : 'at a random time'}`, async () => {
      const service = `round${round}`;
      const victim = await managerInUse();
      const other = prod.find((host) => host !== victim)!;
      const unplugAtCommit = `until curl -s --unix-socket /run/shoal/shoal.sock http://shoal/services | grep -q shop_${service}
        do sleep 0.02; done; ip link set eth0 down`;
      const due = losesResponse ? victim.shell(unplugAtCommit) : sleep(random.float() * deployMs);
      const deploy = workstation.shell(`${deployCommand(service, 'timeout 120 shoal')} || echo status $?`);
      await due;
      await victim.powerOff();
      await askOn(other, deployCommand('colleague'));
      const output = await deploy;
      const history = await askOn(other, 'shoal stack history shop');
      const count = history.match(new RegExp(`created shop_${service}\\b`, 'g'))?.length ?? 0;
      const hasFailed = /status 1$/.test(output);
      assert.ok(count === 1 || (count === 0 && hasFailed && !losesResponse), `${output}\n${history}`);
      assert.doesNotMatch(output, /status 124$/, 'the deploy hangs');
      await victim.powerOn();
      await waitFor('three managers', minuteMs, async () => {
        const states = await victim.shell("shoal node ls --format '{{.Status}} {{.ManagerStatus}}'");
        return states.match(/^Ready (Leader|Reachable)$/gm)?.length === 3;
      });
    });
  }
}

function reinstallationTests(): void {
  let moved: DebianHost;
  let remaining: DebianHost[];

  before(async () => {
    moved = await managerInUse();
    remaining = prod.filter((host) => host !== moved);
    await lab.reinstall([moved], [['sudo']]);
    // Someone else moves the host, so this workstation's context of prod still lists it.
    await workstation.shell(`mkdir colleague
      HOME=~/colleague ${setupCommand(setupWords('--managers 2', [staging, moved]))}`);
    assert.equal(await servicesOn(moved), 'shop_second');
  });

  it('passes over that host, and deploys to prod', async () => {
    await workstation.shell(deployCommand('third', 'shoal --context prod'));
    assert.deepEqual(
      [await servicesOn(remaining[0]!), await servicesOn(moved)],
      ['shop_third', 'shop_second'],
    );
  });

  it('refuses all commands for prod when only that host answers', async () => {
    await Promise.all(remaining.map((host) => host.powerOff()));
    for (const command of [deployCommand('fourth'), 'shoal stack rm shop', 'shoal --context prod service ls'])
      await assert.rejects(workstation.shell(command), /belongs to cluster staging, not to prod/);
    assert.equal(await servicesOn(moved), 'shop_second');
  });
}

describe(`lab: two clusters, SHOAL_SEED=${seed}`, function () {
  this.timeout(10 * minuteMs);
  this.bail(true);

  before(async function () {
    if (debianLabMissing()) return this.skip();
    await lab.up();
    await buildDebianPackage(lab.sharedDir);
  });
  after(async () => {
    if (!debianLabMissing()) await lab.down();
  });

  describe('setup and deploys', clusterTests);
  describe('the history has a deploy at most once when the power is cut', powerCutTests);
  describe('a manager of prod becomes a manager of staging', reinstallationTests);
});
