/**
 * Runs a node while it is part of a cluster. The agent always runs, and the manager runs while the node's certificate has the manager role. All
 * components that run on every node are started in `start` and stopped in `stop`.
 */

import { Agent } from '../../../agent/agent.ts';
import { KeepalivedProcess } from '../../../agent/entry-address/keepalived-process.ts';
import { endHaproxy } from '../../../agent/routes/haproxy-process.ts';
import { awaitReplacements } from '../../../manager/last-manager-shutdown.ts';
import { keepAddressCurrent } from '../../../manager/manager-address.ts';
import type { ManagerServer } from '../../../manager/server.ts';
import type { SessionMessage__Output as SessionMessage } from '../../../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import { backoffMs } from '../../../proto/runtime/backoff.ts';
import { isShoalError, messageOf, type ShoalError } from '../../../proto/runtime/errors.ts';
import { delay, within } from '../../../proto/runtime/runtime.ts';
import { checkJoin } from '../addresses/join-checks.ts';
import { removeLog } from '../directory/stored-state.ts';
import { agentNetwork } from '../network-capabilities.ts';
import { removeStaleContainers } from '../stale-containers.ts';
import { joinManagers, type LocalNode, stopManager } from './local-manager.ts';

const roleRetryFirstMs = 500;
const roleRetryMaxMs = 5_000;
/** How long an orderly stop waits for a change of role in progress. */
const roleEndTimeoutMs = 5_000;

interface MemberOptions {
  readonly manager: ManagerServer | undefined;
  /** Manager addresses to try in addition to the stored addresses. */
  readonly remotes: readonly string[];
  /** Returns false once the daemon stops, leaves the cluster or replaces this member. After that, the role no longer changes. */
  readonly isActive: () => boolean;
  readonly onDuplicate: (error: ShoalError) => void;
}

export class Member {
  readonly kind = 'member';
  readonly agent: Agent;
  manager: ManagerServer | undefined;
  readonly #node: LocalNode;
  readonly #isActive: () => boolean;
  #changingRole: Promise<void> | undefined;

  constructor(node: LocalNode, { manager, remotes, isActive, onDuplicate }: MemberOptions) {
    this.#node = node;
    this.manager = manager;
    this.#isActive = isActive;
    const { dataPathAddress } = node.addresses.current;
    const { identity, engine, clock, random, log, dataDir, runDir, hostname, dockerSocket } = node;
    this.agent = new Agent({
      ...{ identity, engine, clock, random, log, dataDir, runDir, hostname, dockerSocket },
      genericResources: node.genericResources ?? [],
      rebootableHost: node.rebootableHost,
      mirrors: node.mirrors,
      daemonPorts: node.daemonPorts ?? [],
      ...agentNetwork(node.hostNetwork, dataPathAddress),
      dataPathAddress,
      managers: remotes,
      onDuplicate,
      promotionObstacle: () => this.#promotionObstacle(),
      onProgrammed: (tookMs) => node.metrics.observeProgramming(tookMs),
    });
    this.agent.onSessionMessage((message) => this.#onSessionMessage(message));
  }

  async start(): Promise<void> {
    const { identity, engine, runDir, held, log } = this.#node;
    const { manager } = this;
    identity.startRenewing();
    void removeStaleContainers(engine, runDir, held().certificate.nodeId, log);
    // Stop an HAProxy or keepalived left by an earlier daemon, because without a data plane nothing would update them.
    if (!this.#node.hostNetwork?.dataPlane) {
      await endHaproxy(runDir, this.#node.clock);
      await new KeepalivedProcess(runDir, this.#node.clock).end();
    }
    await this.agent.start();
    if (manager) this.#followLeader(manager);
  }

  /** Stops the node's parts, but not its containers. With `orderly`, a leader first transfers its leadership. See Agent.stop for `end`. */
  async stop(orderly = false, end?: Parameters<Agent['stop']>[0]): Promise<void> {
    const { clock } = this.#node;
    const sinceMs = clock.now();
    await this.agent.stop(end);
    const { manager } = this;
    if (end === 'host' && manager) await awaitReplacements(manager.manager, sinceMs, clock);
    if (manager) await stopManager(this.#node, manager, orderly);
    // Wait for a manager that is still starting, because it writes to the directory that the next daemon will open.
    if (orderly && this.#changingRole) await within(clock, roleEndTimeoutMs, this.#changingRole);
  }

  /** Switches to the role in the node's certificate, and retries until that succeeds. */
  pursueRole(): void {
    this.#changingRole ??= this.#changeRole().finally(() => {
      this.#changingRole = undefined;
    });
  }

  /** The managers send the node's role, the roots to trust, and whether to renew its certificate. */
  #onSessionMessage({ node, RootCA }: SessionMessage): void {
    const { identity, log } = this.#node;
    if (node?.role) identity.expectRole(node.role === 'MANAGER' ? 'manager' : 'worker');
    if (node?.certificate?.status?.state === 'ROTATE') identity.renewSoon();
    if (RootCA && RootCA.length > 0) {
      identity.setRoots(RootCA.toString('utf8')).catch((error) => {
        log.error({ error: messageOf(error) }, 'the new root certificates could not be saved');
      });
    }
  }

  /** Tells the agent which manager is the leader, according to this node's own manager. */
  #followLeader({ manager }: ManagerServer): void {
    const { agent } = this;
    const { addresses, held, clock, log } = this.#node;
    const hint = (): void => {
      const leader = manager.leaderMember();
      if (leader) agent.leaderHint(leader.address);
      if (manager.raft.status().role === 'removed') this.pursueRole();
    };
    manager.raft.onChange(hint);
    hint();
    keepAddressCurrent({
      manager,
      address: addresses.current.advertiseAddress,
      identity: () => held().identity,
      sessionLeader: () => (agent.session.kind === 'established' ? agent.session.address : undefined),
      isRunning: () => this.#isActive() && this.manager?.manager === manager,
      clock,
      log,
    });
  }

  async #changeRole(): Promise<void> {
    const { clock, log } = this.#node;
    for (let attempts = 0; this.#isActive(); attempts++) {
      try {
        if (!(await this.#changeRoleOnce())) return;
      } catch (error) {
        log.warn({ error: messageOf(error) }, 'this node could not change its role yet; trying again');
        await delay(clock, backoffMs(attempts, roleRetryFirstMs, roleRetryMaxMs));
      }
    }
  }

  /** Returns whether to check again, because a new certificate may have arrived meanwhile. */
  async #changeRoleOnce(): Promise<boolean> {
    const { role } = this.#node.held().certificate;
    const { manager } = this;
    // A removed manager that still has a manager certificate rejoins as a new member, if the other managers allow it. So does one with an outdated log.
    if (manager && (role === 'worker' || manager.manager.raft.status().role === 'removed')) {
      this.manager = undefined;
      await stopManager(this.#node, manager, true);
      this.#node.log.info({}, 'this node is no longer a manager');
      return true;
    }
    if (manager) return false;
    removeLog(this.#node.dataDir);
    if (role === 'manager') await this.#joinManagers();
    return role === 'manager';
  }

  /** The leader's address comes first, because a lost manager would delay each attempt. */
  #otherManagers(): string[] {
    const { session, managers } = this.agent;
    const others = managers.filter(({ nodeId }) => nodeId !== this.#node.held().certificate.nodeId);
    const leader = session.kind === 'established' ? [session.address] : [];
    return [...new Set([...leader, ...others.map(({ address }) => address)])];
  }

  /** Returns why this worker can't become a manager, or '' if it can. */
  async #promotionObstacle(): Promise<string> {
    // A manager that was just demoted still uses the port.
    if (this.manager || this.#changingRole) return '';
    const { held, addresses, clock } = this.#node;
    const node = { held: held(), settings: addresses.current, remotes: this.#otherManagers(), clock };
    return checkJoin({ ...node, asManager: true, occasion: 'promotion' }).then(
      () => '',
      (error) => (isShoalError(error, 'failed-precondition') ? error.message : ''),
    );
  }

  async #joinManagers(): Promise<void> {
    const { held, addresses, log } = this.#node;
    const remotes = this.#otherManagers();
    await addresses.confirm({ held: held(), remotes, asManager: true, occasion: 'promotion' });
    if (!this.#isActive()) return;
    const server = await joinManagers(this.#node, remotes);
    if (!this.#isActive()) return stopManager(this.#node, server, false);
    this.manager = server;
    server.setIdentity(held().identity);
    this.#followLeader(server);
    log.info({}, 'this node is now a manager');
  }
}
