/** Follows docs/getting-started.md on a cluster of three hosts. Shoal's Debian package must be in the lab's shared folder. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { realImage } from '../images/real-images.ts';
import { type Registry, registryAddress, startRegistry } from '../images/registry.ts';
import { waitFor } from '../lab.ts';
import { type Pebble, startPebble } from '../routes/pebble.ts';
import type { SetupLab } from '../setup/setup-lab.ts';
import type { DebianHost } from './debian-lab.ts';
import { Reader } from './reader.ts';

const minuteMs = 60_000;
const tutorial = 'getting-started.md';

type Image = Parameters<typeof realImage>[0];

/** What stands in for the internet, and a reader of the manual who uses it. */
export interface Internet {
  readonly pebble: Pebble;
  readonly reader: Reader;
}

/** Starts a certificate authority, and a registry that has `images` with the tags 1 and 2. h1 and h2 must have Docker. */
export async function startInternet(lab: SetupLab, images: readonly Image[]): Promise<Internet> {
  const registry = await startRegistry(join(lab.dataDir, 'registry'), lab.enterSwitch);
  const onSwitch = (...command: string[]) => lab.onSwitch(...command);
  const [pebble] = await Promise.all([
    startPebble({ folder: join(lab.sharedDir, 'pebble'), onSwitch, switchAddress: '10.0.0.1' }),
    fillRegistry(lab, registry, images),
  ]);
  return { pebble, reader: new Reader(lab, pebble) };
}

async function fillRegistry(lab: SetupLab, registry: Registry, images: readonly Image[]): Promise<void> {
  const { workstation } = lab;
  const [h1, h2] = lab.hosts as [DebianHost, DebianHost];
  const certificates = `/etc/docker/certs.d/${registryAddress}`;
  const trust = `mkdir -p ${certificates}; echo '${registry.caCertificate}' >${certificates}/ca.crt`;
  await Promise.all([...lab.hosts, workstation.host].map((host) => host.shell(trust)));
  const { name, password } = registry.users[0]!;
  const login = `echo ${password} | docker login --username ${name} --password-stdin ${registryAddress}`;
  await Promise.all([h1.shell(login), h2.shell(login), workstation.shell(login)]);
  for (const image of images) {
    const pushed = `${registryAddress}/${image}`;
    await h2.shell(`docker load -i ${lab.share(await realImage(image))}
      docker tag ${image}:lab ${pushed}:1
      docker commit --change 'LABEL version=2' $(docker create ${image}:lab) ${pushed}:2
      docker push --all-tags ${pushed}
      docker container prune --force; docker image prune --all --force`);
  }
}

/** Tests the tutorial from its third step on. Its `curl` commands must give the answers that the page shows. */
export function tutorialTests(lab: SetupLab, internet: () => Internet): void {
  const { workstation } = lab;
  const [h1, h2] = lab.hosts as [DebianHost, DebianHost];
  let reader: Reader;

  before(async () => {
    ({ reader } = internet());
    await lab.setName('shop.example.com', ...lab.hosts.map(({ address }) => address));
    await h1.shell('mkdir /srv/nfs/backups');
    // The lab has no Alpine image, so its PostgreSQL image supplies the programs that apk would install.
    await workstation.shell(`mkdir -p deploy/examples; cp -r $(npm root --global)/shoal/deploy/examples/shop deploy/examples
      docker run --name base ${registryAddress}/postgres:1 sh -c 'touch /bin/apk; chmod +x /bin/apk'
      docker commit base alpine:3.22`);
  });

  it('the example is built, and every host serves it over HTTPS', async () => {
    await reader.follow(tutorial, '3. Deploy the application');
    for (const host of lab.hosts)
      await waitFor(`HTTPS on ${host.name}`, minuteMs, () => getHealth(lab, internet(), host));
  });

  it("Debian's HAProxy keeps running while Shoal is upgraded", async () => {
    const before = await h1.shell('pgrep -x haproxy');
    await h1.shell('apt-get install --yes --reinstall /mnt/shoal_*.deb');
    await getHealth(lab, internet(), h1);
    assert.equal(await h1.shell('pgrep -x haproxy'), before);
    // cli/daemon/README.md names this exception.
    const journal = await h1.shell('journalctl -b -u shoald | grep -vF "(wireguard-go)"');
    assert.doesNotMatch(journal, /left-over|remains running/);
  });

  it('the database can be backed up and restored', async () => {
    assert.match(await reader.follow(tutorial, '4. Back up and restore'), /Restored .*shop_db/);
  });

  it('when a host loses power, its replica is replaced and the application keeps serving', async () => {
    const [findDatabase, afterLoss] = reader.blocks(tutorial, '5. Lose a machine');
    const owner = /^shop_db +(h\d)/m.exec(await findDatabase!())![1];
    // The tutorial expects the database on h2, so the Reader swaps the names of h2 and the database's host.
    const database = lab.hosts.find(({ name }) => name === owner)!;
    reader.hosts = lab.hosts.map((host) => (host === database ? h2 : host === h2 ? database : host));
    const lost = reader.hosts[2]!;
    assert.notEqual(await lost.shell('docker ps -q -f name=shop_web'), '');
    await lost.powerOff();
    await waitForWebWithout(reader, lost);
    assert.match(await afterLoss!(), new RegExp(`${lost.name} +Down`));
    await lost.powerOn();
    await waitForNode(reader, lost.name, 'Ready (Reachable|Leader)');
  });

  // These hosts have no DRBD. ../power/tutorial.test.ts follows the rest of this step.
  it('a database with one copy waits while its host is off, as what-if says, and loses no recorded visit', async () => {
    const [whatIf] = reader.blocks(tutorial, "6. Lose the database's machine");
    const lost = reader.hosts[1]!;
    await assert.rejects(whatIf!(), new RegExp(`shop_db stays down without ${lost.name}`));
    await lost.powerOff();
    await waitForNode(reader, lost.name, 'Down');
    await waitForWebWithout(reader, lost);
    const visit = 'curl --connect-to ::10.77.0.11: https://shop.example.com';
    assert.match(
      await workstation.shell('shoal service why shop_db'),
      new RegExp(`volume shop_db .*${lost.name}.* down`),
    );
    await reader.request(workstation, `${visit} # The database is unavailable`);
    await lost.powerOn();
    await reader.request(workstation, `${visit} # Visit 4`);
    reader.hosts = lab.hosts;
  });
}

/** Uses the docker CLI, because it starts faster than shoal. */
function ask({ hosts }: Reader, words: string): Promise<string> {
  return hosts[0]!.shell(`docker -H unix:///run/shoal/shoal.sock ${words}`);
}

function waitForNode(reader: Reader, name: string, state: string): Promise<unknown> {
  return waitFor(`${name} to be ${state}`, 2 * minuteMs, async () => {
    const nodes = await ask(reader, "node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'");
    assert.match(nodes, new RegExp(`^${name} ${state}`, 'm'));
    return true;
  });
}

function waitForWebWithout(reader: Reader, { name }: DebianHost): Promise<unknown> {
  return waitFor(`three replicas without ${name}`, 2 * minuteMs, async () => {
    const tasks = await ask(
      reader,
      "service ps shop_web -f desired-state=running --format '{{.Node}} {{.CurrentState}}'",
    );
    assert.equal(tasks.match(new RegExp(`^(?!${name})h\\d Running`, 'gm'))?.length, 3, tasks);
    return true;
  });
}

function getHealth(lab: SetupLab, { pebble }: Internet, { address }: DebianHost): Promise<unknown> {
  const flags = ['-sSf', '--noproxy', '*', '-m', '10', '--cacert', pebble.rootFile];
  return lab.onSwitch('curl', ...flags, '--connect-to', `::${address}:`, 'https://shop.example.com/health');
}
