/** The faults that a replicated volume must survive. Each returns when its cause is gone. */
import assert from 'node:assert/strict';
import { type LabHost, waitClosely, waitFor } from '../lab.ts';
import { cutReplication, fillDisk, freeDisk, signal } from './host-faults.ts';
import { dataVolume, patienceMs, type Shop } from './shop.ts';
import { runAsService, shutDownCommand } from './shutdown.ts';

type Victim = 'primary' | 'secondary' | 'leader';
/** `whileBroken` is awaited before the cause is removed. */
type Fault = (shop: Shop, whileBroken: () => Promise<unknown>) => Promise<void>;

async function hostOf(shop: Shop, victim: Victim): Promise<LabHost> {
  return victim === 'leader' ? shop.leader() : (await shop.roles())[victim === 'primary' ? 0 : 1];
}

const powerCut =
  (victim: Victim | 'all'): Fault =>
  async (shop, whileBroken) => {
    const hosts = victim === 'all' ? shop.lab.hosts : [await hostOf(shop, victim)];
    await shop.powerOff(...hosts);
    if (victim !== 'all') await whileBroken();
    await shop.powerOn(...hosts);
  };

/** DRBD by itself would not send the restored copy what was written between the snapshot and the power cut. */
const returnFromSnapshot = (victim: Victim) => async (shop: Shop) => {
  const host = await hostOf(shop, victim);
  await shop.takeSnapshot(host);
  await shop.bothCurrent();
  await shop.inDatabase(
    'sh',
    '-c',
    'dd if=/dev/urandom of=/var/lib/postgresql/data/filler bs=1M count=16 conv=fsync',
  );
  await shop.restoreSnapshot(host);
  await continuesAlone(shop);
  await shop.powerOn(host);
};

/** The client still reaches all hosts, so it would get the acknowledgements of a second writer. */
const partition =
  (victim: Victim, from: 'all' | 'peer', ...flags: string[]): Fault =>
  async (shop, whileBroken) => {
    const [host, roles] = [await hostOf(shop, victim), await shop.roles()];
    for (const other of (from === 'all' ? roles : roles.slice(0, 2)).filter((one) => one !== host))
      await shop.lab.script('cut', ...flags, host.name, other.name);
    const away = from === 'all' ? [host] : roles.slice(0, 2);
    for (const one of away) shop.away.add(one);
    await whileBroken();
    await shop.lab.script('heal');
    for (const one of away) shop.away.delete(one);
  };

const failedDisk =
  (victim: Victim): Fault =>
  async (shop, whileBroken) => {
    const host = await hostOf(shop, victim);
    const inject = (rate: number) =>
      host.exec(
        'sh',
        '-ec',
        `cd /sys/module/drbd/parameters; echo 127 >enable_faults; echo ${rate} >fault_rate`,
      );
    const fail = () => inject(100).then(whileBroken);
    await (victim === 'secondary' ? shop.whileFlushing(fail) : fail());
    await inject(0);
  };

const shutdownOfSecondary: Fault = async (shop, whileBroken) => {
  const host = await hostOf(shop, 'secondary');
  await runAsService(host);
  await shop.bothCurrent();
  shop.away.add(host);
  await shop.whileFlushing(async () => {
    await host.exec('sh', '-c', shutDownCommand);
    await waitFor('the daemon to end', patienceMs, () => host.exec('cat', '/run/after'));
    await shop.powerOff(host);
  });
  await whileBroken();
  await shop.powerOn(host);
};

async function writesWithout(shop: Shop, host: LabHost): Promise<void> {
  await waitFor('the volume to move', patienceMs, async () => (await shop.roles())[0] !== host);
  await shop.writesSucceed();
}

const silentEngine = (name: 'KILL' | 'STOP') => async (shop: Shop) => {
  const [host] = await shop.roles();
  await signal(host, 'dockerd', name);
  await writesWithout(shop, host);
  await (name === 'KILL' ? shop.lab.script('start', host.name) : signal(host, 'dockerd', 'CONT'));
};

async function daemonCrash(shop: Shop): Promise<void> {
  const [host] = await shop.roles();
  const startTime = () => shop.sql('select pg_postmaster_start_time()');
  const before = await startTime();
  await signal(host, 'shoald', 'KILL');
  await host.startShoald();
  await shop.bothCurrent();
  assert.equal(await startTime(), before, 'the database was restarted');
}

/** Whether the database's container on this host accepts a connection. Its kernel would do so even if PostgreSQL waited for the disk. */
async function acceptsConnections(host: LabHost, address: string): Promise<boolean> {
  const script = `timeout 3 bash -c ': </dev/tcp/${address}/5432' && echo accepted; true`;
  return (await host.exec('sh', '-c', script)).stdout !== '';
}

async function addressOfDatabase(host: LabHost): Promise<string> {
  const format = '{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}';
  const id = (await host.engine('ps', '-q', '--filter', `volume=${dataVolume}`)).stdout.trim();
  const addresses = (await host.engine('inspect', '-f', format, id)).stdout.trim().split(' ');
  for (const address of addresses) if (await acceptsConnections(host, address)) return address;
  return assert.fail(`the host reaches none of the database's addresses ${addresses.join(', ')}`);
}

/** The old database must not answer with its old data. The daemon returns before the engine, and must end the frozen container by itself. */
async function deadDaemonAndEngine(shop: Shop): Promise<void> {
  const [host] = await shop.roles();
  const address = await addressOfDatabase(host);
  shop.away.add(host);
  await signal(host, 'shoald', 'KILL');
  await signal(host, 'dockerd', 'KILL');
  await writesWithout(shop, host);
  await waitFor(
    'the old database to be silent',
    patienceMs,
    async () => !(await acceptsConnections(host, address)),
  );
  await host.startShoald();
  await waitFor('the old primary to give up its role', patienceMs, () =>
    host.exec('grep', 'ro:Secondary', '/proc/drbd'),
  );
  await shop.lab.script('start', host.name);
  shop.away.delete(host);
}

/** The primary must record that it continues alone, and later that it hands over, because its next container can't start. */
async function fullDisk(shop: Shop): Promise<void> {
  const [host] = await shop.roles();
  shop.away.add(host);
  await fillDisk(host);
  await cutReplication(host);
  await continuesAlone(shop);
  await shop.lab.script('heal');
  await shop.bothCurrent();
  await fillDisk(host);
  const pid = `docker inspect -f '{{.State.Pid}}' $(docker ps -q --filter volume=${dataVolume})`;
  await host.exec('sh', '-c', `kill -9 $(${pid})`);
  await writesWithout(shop, host);
  await freeDisk(host);
  shop.away.delete(host);
}

/** The primary can still flush, so these faults must not even lose what the application has not flushed. */
export const orderlyFaults = {
  'a crash of the primary’s engine': silentEngine('KILL'),
  'a hung engine of the primary': silentEngine('STOP'),
  'a crash of the primary’s daemon': daemonCrash,
  'a full disk of the primary': fullDisk,
};

const firstFaults = {
  'a power cut of the primary': powerCut('primary'),
  'a power cut of the secondary': powerCut('secondary'),
  'an isolated primary': partition('primary', 'all'),
  'an isolated secondary': partition('secondary', 'all'),
  'a cut between the copies': partition('primary', 'peer'),
  'a primary that no node hears': partition('primary', 'all', '--oneway'),
  'a failed disk of the primary': failedDisk('primary'),
  'a shutdown of the secondary': shutdownOfSecondary,
  'a failed disk of the secondary': failedDisk('secondary'),
};

/** A failed disk of the primary is not among them, because it would destroy the only complete copy. */
const secondFaults = {
  'a power cut of the primary': powerCut('primary'),
  'a power cut of the secondary': powerCut('secondary'),
  'a power cut of all hosts': powerCut('all'),
  'an isolated primary': partition('primary', 'all'),
  'a failed disk of the secondary': failedDisk('secondary'),
};

/** Waits until the managers have noticed that a copy is missing, and writes succeed without it. */
async function continuesAlone(shop: Shop): Promise<void> {
  await waitFor('a copy to be missing', patienceMs, async () => {
    const [primary, secondary] = (await shop.volume()).Mirrors ?? [];
    return primary?.State === 'current' && secondary?.State !== 'current';
  });
  await shop.writesSucceed();
}

/** Slows the resynchronization down, so that the second fault comes before its end. */
async function duringCatchUp(shop: Shop, second: Fault): Promise<void> {
  const [, secondary] = await shop.roles();
  const limit = (host: LabHost, rate: string) =>
    host.exec(
      'sh',
      '-ec',
      `for device in /dev/drbd[0-9]*; do drbdsetup disk-options $device --c-max-rate=${rate}; done`,
    );
  await limit(secondary, '500k');
  await partition('secondary', 'all')(shop, async () => {
    await continuesAlone(shop);
    await shop.inDatabase(
      'dd',
      'if=/dev/zero',
      'of=/var/lib/postgresql/data/filler',
      'bs=1M',
      'count=16',
      'conv=fsync',
    );
  });
  const stateOfSecondary = async () => (await shop.volume()).Mirrors?.[1]?.State;
  await waitClosely(
    'the copy to catch up',
    patienceMs,
    async () => (await stateOfSecondary()) === 'catching-up',
  );
  await second(shop, () =>
    waitFor('the copy to stop catching up', patienceMs, async () => {
      const { Mirrors = [] } = await shop.volume();
      return Mirrors[1]?.State !== 'catching-up' || Mirrors[0]?.State === 'node-down';
    }),
  );
  // The peers exchange their rates when they connect. A host without an attached disk refuses the command.
  for (const host of shop.lab.hosts) await limit(host, '400M').catch(() => {});
}

export const faults: Readonly<Record<string, (shop: Shop) => Promise<void>>> = {
  ...Object.fromEntries(
    Object.entries(firstFaults).map(([name, fault]) => [
      name,
      (shop: Shop) => fault(shop, () => continuesAlone(shop)),
    ]),
  ),
  ...orderlyFaults,
  'a primary without daemon and engine': deadDaemonAndEngine,
  'a cut between the copies during flushes': (shop) =>
    shop.whileFlushing(() => partition('primary', 'peer')(shop, () => continuesAlone(shop))),
  'a return of the primary from a snapshot': returnFromSnapshot('primary'),
  'a return of the secondary from a snapshot': returnFromSnapshot('secondary'),
  'a power cut of the leader': (shop) => powerCut('leader')(shop, () => shop.writesSucceed()),
  'a power cut of all hosts': (shop) => powerCut('all')(shop, async () => {}),
  ...Object.fromEntries(
    Object.entries(secondFaults).map(([name, fault]) => [
      `${name} while catching up`,
      (shop: Shop) => duringCatchUp(shop, fault),
    ]),
  ),
};
