/**
 * Tests a node's connections before it joins or becomes a manager. In: the node's identity and addresses, and managers to ask. Out: the address to
 * advertise and warnings, or a refusal with the code 'failed-precondition'. Managers that lack shoal.v1.Joining are trusted to work.
 */

import { fromFirst } from '../../../agent/identity/enrolment.ts';
import type { HeldIdentity } from '../../../agent/identity/identity-options.ts';
import { callManager } from '../../../manager/port/port-context.ts';
import { createRpcServer } from '../../../proto/rpc/grpc-server.ts';
import { probeNode } from '../../../proto/rpc/node-probe.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { type Clock, delay } from '../../../proto/runtime/runtime.ts';
import { joinHostPort } from '../../../proto/syntax/host-port.ts';
import type { NodeSettings } from '../directory/node-settings.ts';
import { hostOf, isAbsentAddress, isLoopback, portOf } from '../host-addresses.ts';
import type { HostNetwork } from '../network-capabilities.ts';
import {
  type Attempt,
  type Occasion,
  plainNetworksWarning,
  unreachableLeader,
  unreachableManager,
  withoutLoopback,
} from './join-advice.ts';

const probeTimeoutMs = 5_000;
/** The checks are repeated for this long while the managers elect a leader. */
const retryForMs = 15_000;
const retryMs = 300;

export interface JoinCheck {
  readonly held: HeldIdentity;
  readonly settings: NodeSettings;
  readonly remotes: readonly string[];
  readonly asManager: boolean;
  readonly occasion: Occasion;
  readonly clock: Clock;
  /** Absent for a promotion, and on a node without a real engine. */
  readonly network?: HostNetwork | undefined;
}

export interface CheckedJoin {
  readonly advertiseAddress: string;
  readonly warnings: readonly string[];
}

export async function checkJoin(check: JoinCheck): Promise<CheckedJoin> {
  const { clock, settings } = check;
  const endMs = clock.monotonicMs() + retryForMs;
  for (;;) {
    try {
      return await checkOnce(check);
    } catch (error) {
      if (isShoalError(error, 'not-supported'))
        return { advertiseAddress: settings.advertiseAddress, warnings: [] };
      if (!isShoalError(error) || !error.retriable || clock.monotonicMs() > endMs) throw error;
      await delay(clock, retryMs);
    }
  }
}

/** Asks the managers to remove the node of a failed join. If that fails too, the node stays in their list as unknown. */
export async function withdraw(
  { identity }: HeldIdentity,
  remotes: readonly string[],
  clock: Clock,
): Promise<void> {
  await fromFirst(remotes, (address) =>
    callManager({ identity: () => identity, clock }, address, (channel, deadline) =>
      channel.call('Joining', 'Withdraw', {}, { deadline }),
    ),
  ).catch(() => undefined);
}

async function checkOnce(check: JoinCheck): Promise<CheckedJoin> {
  const { held, settings, clock } = check;
  const { remote, leader, seenHost, plainPort } = await greet(check);
  const failure =
    leader.address === remote ? undefined : await probeNode(leader, held.identity, clock, probeTimeoutMs);
  if (failure) {
    if ((await greet(check)).leader.address !== leader.address)
      throw new ShoalError('not-leader', 'the leader has changed');
    const isSame = !(await probeNode({ ...leader, address: remote }, held.identity, clock, probeTimeoutMs));
    throw new ShoalError('failed-precondition', unreachableLeader({ ...leader, failure }, remote, isSame));
  }
  if (check.asManager)
    return whileListening(check, () => chooseManagerAddress(check, leader.address, seenHost));
  const isAtRisk = plainPort > 0 && isAbsentAddress(seenHost) && !settings.dataPathAddress;
  return {
    advertiseAddress: settings.advertiseAddress,
    warnings: isAtRisk ? [plainNetworksWarning(seenHost, plainPort)] : [],
  };
}

function greet({ held, remotes, clock, network = {} }: JoinCheck) {
  const { dataPlane, proxy, dataPlaneMissing, networkCauses } = network;
  const request = {
    lacks_data_plane: !dataPlane && !proxy,
    encryption_missing: (proxy ? dataPlaneMissing : dataPlane?.encryptionMissing) ?? '',
    encryption_cause: (proxy ? networkCauses?.dataPlane : networkCauses?.encryption) ?? '',
  };
  return fromFirst(remotes, async (remote) => {
    const answer = await callManager({ identity: () => held.identity, clock }, remote, (channel, deadline) =>
      channel.call('Joining', 'Greet', request, { deadline }),
    );
    const leader = { nodeId: answer.leader_id ?? '', address: answer.leader_address ?? '' };
    return { remote, leader, seenHost: answer.seen_host ?? '', plainPort: answer.plain_port ?? 0 };
  });
}

/** Opens the manager's port without any service, so that the leader can connect to it. */
async function whileListening<T>({ held, settings }: JoinCheck, work: () => Promise<T>): Promise<T> {
  const server = createRpcServer({ credentials: held.identity });
  try {
    await server.listen(settings.listenAddress).catch((error) => {
      throw new ShoalError('failed-precondition', messageOf(error));
    });
    return await work();
  } finally {
    await server.close();
  }
}

/** Behind NAT, a guessed address gives way to the address that the managers see, if that address works. */
async function chooseManagerAddress(
  check: JoinCheck,
  leader: string,
  seenHost: string,
): Promise<CheckedJoin> {
  const { held, settings, occasion, clock } = check;
  const { identity, certificate } = held;
  const reach = async (address: string): Promise<Attempt> => {
    const { failure = '' } = await callManager(
      { identity: () => identity, clock },
      leader,
      (channel, deadline) => channel.call('Joining', 'Reach', { address }, { deadline }),
    );
    return { address, failure };
  };
  const reachesItself = async (address: string) =>
    !isAbsentAddress(hostOf(address)) ||
    !(await probeNode({ address, nodeId: certificate.nodeId }, identity, clock, probeTimeoutMs));
  const { advertiseAddress } = settings;
  const seenAddress = joinHostPort(seenHost, portOf(advertiseAddress));
  const isGiven = Boolean(settings.isAdvertiseGiven || settings.advertiseFlag);
  const isBehindNat = isAbsentAddress(seenHost);
  const advertised = reach(advertiseAddress);
  const seen =
    seenAddress === advertiseAddress || isLoopback(hostOf(seenAddress)) ? advertised : reach(seenAddress);
  // Both attempts run at once, and a success doesn't wait for the other attempt.
  void Promise.allSettled([advertised, seen]);
  if (!isGiven && !(await seen).failure && (isBehindNat || (await advertised).failure)) {
    const { address } = await seen;
    if (await reachesItself(address)) return { advertiseAddress: address, warnings: [] };
  }
  if (!(await advertised).failure) {
    const warning = `${withoutLoopback(advertiseAddress)}: turn on NAT loopback in its router`;
    return {
      advertiseAddress,
      warnings: (await reachesItself(advertiseAddress)) ? [] : [`this node has joined, but ${warning}`],
    };
  }
  const attempts = { advertised: await advertised, seen: await seen, isGiven, isBehindNat };
  const reason = unreachableManager(attempts, occasion);
  throw new ShoalError(
    'failed-precondition',
    occasion === 'join' ? `this node can't become a manager: ${reason}` : reason,
  );
}
