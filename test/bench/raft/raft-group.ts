/** Starts three-member groups of Shoal and of etcd on this machine. The members accept puts, and are stopped with SIGKILL. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import type { Member } from '../../../manager/raft/raft-node.ts';
import { waitClosely } from '../../lab/lab.ts';
import { makeRoot } from '../../proto/certificates.ts';
import { endProcess } from '../child-process.ts';
import { clusterId, type LogSettings, MemberProcess } from './raft-member.ts';

const memberCount = 3;
/** The unit of processor time in /proc. */
const procTickMs = 10;

/** One member, in a process of its own. */
export interface MemberHandle {
  /** The directory with the member's files. */
  readonly folder: string;
  readonly pid: number | undefined;
  /** Returns the index of the member's last applied entry. */
  applied(): Promise<number>;
  /** Kills the member with SIGKILL. */
  end(): Promise<void>;
  /** Restarts a killed member with the same files and address. */
  restart(): Promise<void>;
}

/** Three members, each of which accepts puts at its own address. */
export interface Group {
  readonly handles: readonly MemberHandle[];
  /** The leader's address for puts. */
  readonly address: string;
  /** Processor time of all members so far, in ms. */
  processorMs(): number;
  /** Kills the leader with SIGKILL, and returns another member's address for puts. */
  killLeader(): Promise<{ readonly killedMs: number; readonly address: string }>;
  leader(): Promise<MemberHandle>;
  end(): Promise<void>;
}

function processorMsOf(pids: readonly (number | undefined)[]): number {
  let sumMs = 0;
  for (const pid of pids) {
    // Skips the program's name, which may contain spaces and brackets. utime and stime are the 12th and 13th fields after it.
    const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1)!.split(' ');
    sumMs += (Number(fields[11]) + Number(fields[12])) * procTickMs;
  }
  return sumMs;
}

class OurMemberHandle implements MemberHandle {
  process = new MemberProcess();
  address = '';
  member: Member | undefined;
  readonly #order: Parameters<MemberProcess['start']>[0];

  constructor(order: Parameters<MemberProcess['start']>[0]) {
    this.#order = order;
  }

  get folder(): string {
    return this.#order.folder;
  }

  get pid(): number | undefined {
    return this.process.pid;
  }

  async start(again?: string): Promise<Member> {
    const started = await this.process.start({ ...this.#order, ...(again && { again }) });
    this.address = started.clientAddress;
    this.member = started.member;
    return started.member;
  }

  async applied(): Promise<number> {
    return (await this.process.role()).applied;
  }

  async end(): Promise<void> {
    await this.process.end();
  }

  async restart(): Promise<void> {
    this.process = new MemberProcess();
    await this.start(this.member!.address);
  }
}

export async function ourGroup(folder: string, settings: LogSettings = {}): Promise<Group> {
  const root = await makeRoot();
  const handles: OurMemberHandle[] = [];
  const end = async (): Promise<void> => {
    await Promise.all(handles.map((handle) => handle.end()));
  };
  const leading = async () => {
    for (const handle of handles) if (await handle.process.leads()) return handle;
    return undefined;
  };
  const leader = () => waitClosely('one of ours to lead', 30_000, leading);
  try {
    const members: Member[] = [];
    for (let raftId = 1; raftId <= memberCount; raftId += 1) {
      const identity = await root.issue({ nodeId: `node-${raftId}`, role: 'manager', clusterId });
      const own = join(folder, String(raftId));
      const handle = new OurMemberHandle({ raftId, folder: own, identity, members: [...members], settings });
      handles.push(handle);
      const member = await handle.start();
      if (raftId > 1) await handles[0]!.process.admit(member);
      members.push(member);
    }
    const { address } = await leader();
    return {
      handles,
      address,
      leader,
      processorMs: () => processorMsOf(handles.map(({ pid }) => pid)),
      async killLeader() {
        const found = await leader();
        const other = handles.find((handle) => handle !== found)!;
        const killedMs = performance.now();
        found.process.kill();
        return { killedMs, address: other.address };
      },
      end,
    };
  } catch (error) {
    await end();
    throw error;
  }
}

export function missingEtcd(withPeer: boolean): string | undefined {
  if (!withPeer || spawnSync('etcd', ['--version']).status === 0) return undefined;
  return 'its peer needs etcd: run apt-get install etcd-server, or pass --no-peer';
}

class EtcdMemberHandle implements MemberHandle {
  readonly folder: string;
  readonly client: string;
  readonly #flags: readonly string[];
  process: ChildProcess;

  constructor(folder: string, client: string, flags: readonly string[]) {
    this.folder = folder;
    this.client = client;
    this.#flags = flags;
    this.process = this.#spawn();
  }

  get pid(): number | undefined {
    return this.process.pid;
  }

  async applied(): Promise<number> {
    // etcd doesn't respond while it starts.
    const answer = await etcdStatus(this.client).catch(() => undefined);
    return Number(answer?.raftAppliedIndex ?? 0);
  }

  end(): Promise<void> {
    return endProcess(this.process);
  }

  async restart(): Promise<void> {
    this.process = this.#spawn();
  }

  #spawn(): ChildProcess {
    return spawn('etcd', this.#flags, { stdio: 'ignore' });
  }
}

/** Starts a group of etcd members, and adds `flags` to each member's command line. */
export async function etcdGroup(folder: string, flags: readonly string[] = []): Promise<Group> {
  const ports = await freePorts(memberCount * 2);
  const peerUrl = (index: number) => `http://127.0.0.1:${ports[index]}`;
  const client = (index: number) => `127.0.0.1:${ports[memberCount + index]}`;
  const indexes = Array.from({ length: memberCount }, (_, index) => index);
  const cluster = indexes.map((index) => `m${index}=${peerUrl(index)}`).join(',');
  const handles = indexes.map((index) => {
    const own = join(folder, `m${index}`);
    const all = [
      ['--name', `m${index}`],
      ['--data-dir', own],
      ['--listen-peer-urls', peerUrl(index)],
      ['--initial-advertise-peer-urls', peerUrl(index)],
      ['--listen-client-urls', `http://${client(index)}`],
      ['--advertise-client-urls', `http://${client(index)}`],
      ['--initial-cluster', cluster],
      ['--heartbeat-interval', '100'],
      ['--election-timeout', '1000'],
      ['--log-level', 'error'],
      flags,
    ].flat();
    return new EtcdMemberHandle(own, client(index), all);
  });
  const end = async (): Promise<void> => {
    await Promise.all(handles.map((handle) => handle.end()));
  };
  const leader = () => waitClosely('etcd to lead', 30_000, () => etcdLeader(handles));
  try {
    const { client: address } = await leader();
    return {
      handles,
      address,
      leader,
      processorMs: () => processorMsOf(handles.map(({ pid }) => pid)),
      async killLeader() {
        const leads = await leader();
        const index = handles.indexOf(leads);
        const killedMs = performance.now();
        leads.process.kill('SIGKILL');
        return { killedMs, address: client((index + 1) % memberCount) };
      },
      end,
    };
  } catch (error) {
    await end();
    throw error;
  }
}

interface EtcdStatus {
  readonly leader?: string;
  readonly header?: { readonly member_id: string };
  readonly raftAppliedIndex?: string;
}

async function etcdStatus(address: string): Promise<EtcdStatus> {
  const answer = await fetch(`http://${address}/v3/maintenance/status`, { method: 'POST', body: '{}' });
  return (await answer.json()) as EtcdStatus;
}

async function etcdLeader(handles: readonly EtcdMemberHandle[]): Promise<EtcdMemberHandle | undefined> {
  for (const handle of handles) {
    const { leader, header } = (await etcdStatus(handle.client).catch(() => undefined)) ?? {};
    if (leader !== undefined && leader === header?.member_id) return handle;
  }
  return undefined;
}

/** Returns free ports of 127.0.0.1. Another process could take a port before the caller uses it. */
async function freePorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => (server.address() as { port: number }).port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}
