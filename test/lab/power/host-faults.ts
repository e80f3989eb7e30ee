/** The faults of one host, and their repair. The repair only ends the causes: it cleans nothing, and reboots only a host without power. */
import { mirrorTunnelPort } from '../../../proto/options/ports.ts';
import { type LabHost, waitFor } from '../lab.ts';
import { patienceMs, type Shop } from './shop.ts';

/** The arguments with which pgrep and pkill find each program. */
const programs = { dockerd: '-x dockerd', containerd: '-x containerd', shoald: "-f '[d]ist/cli/shoald'" };
type Program = keyof typeof programs;
/** A program that has not ended this long after SIGTERM is killed. */
const stopSeconds = 30;

export interface HostFault {
  readonly begin: (host: LabHost, shop: Shop) => Promise<unknown>;
  /** All of Shoal's reactions have begun after this time. Until then, the application may work although a reaction will stop it. */
  readonly reactionSeconds: number;
  /** How often the fault is drawn, compared with the others. The default is 1. */
  readonly weight?: number;
  /** The hosts at both ends of a cut link are affected. */
  readonly affectsOthers?: true;
}

const sh = (host: LabHost, script: string) => host.exec('sh', '-c', script);
const fillerOf = (host: LabHost) => `${host.dataDir}/../docker/filler`;

export const fillDisk = (host: LabHost) =>
  sh(host, `fallocate -l 1T ${fillerOf(host)}; cat /dev/zero >>${fillerOf(host)}.rest; true`);
export const freeDisk = (host: LabHost) => sh(host, `rm -f ${fillerOf(host)} ${fillerOf(host)}.rest`);
export const cutReplication = (host: LabHost) =>
  sh(host, `iptables -w -t raw -I PREROUTING -p udp --dport ${mirrorTunnelPort} -j DROP`);

/** An earlier fault may have ended the program. */
export const signal = (host: LabHost, program: Program, name: 'KILL' | 'STOP' | 'CONT' | 'TERM') =>
  sh(host, `pkill -${name} ${programs[program]} || [ $? = 1 ]`);

async function isRunning(host: LabHost, program: Program): Promise<boolean> {
  return (await sh(host, `pgrep ${programs[program]} || [ $? = 1 ]`)).stdout !== '';
}

/** Stops a program as systemd does. */
async function stop(host: LabHost, program: Program): Promise<void> {
  await signal(host, program, 'TERM');
  await signal(host, program, 'CONT');
  const awaitEnd = () =>
    waitFor(`${program} to end`, stopSeconds * 1000, async () => !(await isRunning(host, program)));
  await awaitEnd().catch(() => signal(host, program, 'KILL'));
}

async function start(host: LabHost, program: Program, { lab }: Shop): Promise<void> {
  if (await isRunning(host, program)) return;
  if (program === 'shoald') await host.startShoald();
  else await host.exec(lab.scriptPath, program === 'dockerd' ? '__engine' : '__containerd', host.name);
}

const restart = (program: Program) => async (host: LabHost, shop: Shop) => {
  await stop(host, program);
  // Another fault, such as a full disk, may keep the program from starting until the repair.
  await start(host, program, shop).catch((error: Error) => console.log(`      ${error.message}`));
};

const cutFromOthers =
  (...flags: string[]) =>
  async (host: LabHost, { lab, off }: Shop) => {
    for (const other of lab.hosts.filter((one) => one !== host && !off.has(one)))
      await lab.script('cut', ...flags, host.name, other.name);
  };

/** Three health checks fail within this time. */
const healthSeconds = 100;

export const hostFaults = {
  'killed dockerd': { begin: (host) => signal(host, 'dockerd', 'KILL'), reactionSeconds: 45, weight: 2 },
  'hung dockerd': { begin: (host) => signal(host, 'dockerd', 'STOP'), reactionSeconds: 60 },
  'stopped dockerd': { begin: (host) => stop(host, 'dockerd'), reactionSeconds: 45 },
  'restarted dockerd': { begin: restart('dockerd'), reactionSeconds: 10 },
  'killed containerd': {
    begin: (host) => signal(host, 'containerd', 'KILL'),
    reactionSeconds: healthSeconds,
  },
  'hung containerd': { begin: (host) => signal(host, 'containerd', 'STOP'), reactionSeconds: healthSeconds },
  'restarted containerd': { begin: restart('containerd'), reactionSeconds: 10 },
  'killed shoald': { begin: (host) => signal(host, 'shoald', 'KILL'), reactionSeconds: 30 },
  'hung shoald': { begin: (host) => signal(host, 'shoald', 'STOP'), reactionSeconds: 45 },
  'restarted shoald': { begin: restart('shoald'), reactionSeconds: 5 },
  'full disk': { begin: fillDisk, reactionSeconds: healthSeconds },
  'unplugged cable': { begin: (host, { lab }) => lab.script('partition', host.name), reactionSeconds: 10 },
  'cut replication': { begin: cutReplication, reactionSeconds: 10 },
  // The clients still reach all hosts, so they would get the answers of a second writer.
  'cut links to the other hosts': { begin: cutFromOthers(), reactionSeconds: 30, affectsOthers: true },
  'links that only receive': { begin: cutFromOthers('--oneway'), reactionSeconds: 30, affectsOthers: true },
  'power cut': { begin: (host, shop) => shop.powerOff(host), reactionSeconds: 10, weight: 2 },
  // plan.ts gives this fault a fixed share.
  'return from a snapshot': {
    begin: (host, shop) => shop.restoreSnapshot(host),
    reactionSeconds: 10,
    weight: 0,
  },
} satisfies Record<string, HostFault>;

export type FaultName = keyof typeof hostFaults;

export async function repair(host: LabHost, shop: Shop): Promise<void> {
  if (shop.off.has(host)) return shop.powerOn(host);
  await freeDisk(host);
  for (const program of ['containerd', 'dockerd', 'shoald'] as const) {
    await signal(host, program, 'CONT');
    await start(host, program, shop);
  }
  // As a service manager does, this starts an engine again that has ended by itself.
  await waitFor(`the engine of ${host.name}`, patienceMs, async () => {
    await start(host, 'dockerd', shop);
    return host.engine('ps', '-q');
  });
}
