/**
 * Ten clusters of hosts with random traits are set up, get a stack and are rebooted. A host may be refused only beforehand, and with the cause.
 * SHOAL_SEED chooses the traits, and SHOAL_CLUSTERS=2,5 runs only those clusters. SHOAL_TRAITS='fish sudo,ufw,' names the traits of one cluster's hosts instead.
 */
import assert from 'node:assert/strict';
import { shellLine } from '../../../proto/syntax/shell-line.ts';
import { randomSeed } from '../../simulation/effects/random.ts';
import { debianLabMissing } from '../debian/debian-lab.ts';
import { buildDebianPackage } from '../debian/debian-package.ts';
import { assertClusterIsComplete, loadImage, publishedPage, setupCommand } from './checks.ts';
import { SetupLab } from './setup-lab.ts';
import { chooseClusters, type HostTraits } from './trait-choice.ts';

const seed = Number(process.env.SHOAL_SEED ?? randomSeed());
const given = process.env.SHOAL_TRAITS?.split(',').map((host) => (host.match(/\S+/g) ?? []) as HostTraits);
const clusters = given ? [given] : chooseClusters(seed);
const numbers = process.env.SHOAL_CLUSTERS?.split(',').map(Number) ?? clusters.map((_, index) => index + 1);
const lab = new SetupLab('shoal-setup-traits', clusters[numbers[0]! - 1]!);
const { workstation, hosts } = lab;
const stack = `services:
  web:
    image: busybox:lab
    command: httpd -f -h /www
    stop_signal: SIGKILL
    ports: ["8080:80"]
    deploy: { replicas: 2 }`;

// One package serves all clusters, because making it takes as long as installing it three times.
const setup = () => setupCommand('--open-ports', '--package /mnt/shoal_*.deb', ...lab.destinations);

/** Runs setup until it has named each host that it must refuse, and corrects those hosts. */
async function correctRefusedHosts(): Promise<void> {
  let expected = hosts.flatMap((host) => {
    const { name, refusals } = lab.serverOf(host);
    return refusals.map((refusal) => ({ host, name, ...refusal }));
  });
  while (expected.length > 0) {
    const output = await workstation.shell(`${setup()} || echo status $?`);
    assert.match(output, /(nothing was changed|only ports were opened).*status 1$/s);
    const faults = output.slice(output.lastIndexOf('Error: ')).split(/^ {2}(?=\S)/m);
    const faultOf = ({ name, cause }: (typeof expected)[number]) =>
      faults.find((fault) => fault.startsWith(`${name}: `) && cause.test(fault));
    const named = expected.filter(faultOf);
    assert.notDeepEqual(named, [], `setup names none of ${expected.map(({ cause }) => cause)}:\n${output}`);
    for (const host of hosts) await host.shell('test ! -e /usr/bin/shoal');
    // The commands for a firewall name only the hosts that setup could examine, so they are run last.
    const first = named.filter(({ remedy }) => !remedy.includes('$commands'));
    const corrected = first.length > 0 ? first : named;
    for (const one of corrected) {
      const commands = faultOf(one)!.match(/^ {4}.*/gm) ?? [];
      await one.host.shell(`commands=${shellLine([commands.join('\n')])}\n${one.remedy}`);
    }
    expected = expected.filter((one) => !corrected.includes(one));
  }
}

async function assertAllHostsServe(): Promise<void> {
  for (const host of hosts) assert.match(await publishedPage(lab, host), /h\d/);
}

describe(`lab: hosts with random traits, SHOAL_SEED=${seed}`, function () {
  this.timeout(15 * 60_000);

  before(async function () {
    if (debianLabMissing()) return this.skip();
    await lab.up();
    await buildDebianPackage(lab.sharedDir);
  });
  // Mocha would show a failure only after the last cluster.
  afterEach(function () {
    if (this.currentTest?.err) console.log(this.currentTest.err.message);
  });
  after(async () => {
    if (!debianLabMissing()) await lab.down();
  });

  for (const number of numbers) {
    const traits = clusters[number - 1]!;
    it(`cluster ${number}: ${traits.map((names, at) => `h${at + 1} ${names.join(' ')}`).join('; ')}`, async () => {
      if (number !== numbers[0]) {
        await workstation.shell(`for login in .ssh/shared-*; do ssh -S $login -O exit any || true; done
          rm -rf .shoal .docker`);
        await lab.reinstall(hosts, traits);
      }
      await correctRefusedHosts();
      await workstation.shell(setup());
      await assertClusterIsComplete(lab, hosts);

      await loadImage(hosts);
      await workstation.shell(`echo '${stack}' >stack.yml
        timeout 300 shoal stack deploy --detach=false --resolve-image never -c stack.yml shop`);
      await assertAllHostsServe();

      const bootIds = () =>
        Promise.all(hosts.map((host) => host.shell('cat /proc/sys/kernel/random/boot_id')));
      const before = await bootIds();
      await workstation.shell('shoal node reboot --all --yes --timeout 3m');
      assert.ok((await bootIds()).every((id, at) => id !== before[at]));
      await assertAllHostsServe();
      assert.match(await workstation.shell('shoal doctor'), /nothing found/);
    });
  }
});
