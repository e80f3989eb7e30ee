/**
 * Runs one check of the networks from inside tasks. In: the store, and a function that sends requests to agents. Out: the probes that failed twice, and
 * the hosts' firewall rules. A single failure is ignored, because a task or a rule may have been changing just then.
 */
import type { HostRequest } from '../../proto/generated/shoal/v1/HostRequest.ts';
import type { HostResponse__Output as HostResponse } from '../../proto/generated/shoal/v1/HostResponse.ts';
import type { NetworkProbeResult } from '../../proto/generated/shoal/v1/NetworkProbeResult.ts';
import { dataPlaneOf } from '../../proto/networks/data-plane.ts';
import type { FailedProbe, HostCheck, HostFirewall } from '../../proto/objects/host-checks.ts';
import type { NodeId, TaskId } from '../../proto/objects/ids.ts';
import type { ClusterNode, Task } from '../../proto/objects/objects.ts';
import { type Clock, delay } from '../../proto/runtime/runtime.ts';
import type { View } from '../model/view.ts';
import {
  buildPresenceRequest,
  buildProbeRequest,
  failuresOf,
  isServing,
  networksWithoutNat,
  type PlannedProbe,
  planProbes,
} from './network-probe-plan.ts';

/** The kernel repeats a SYN after 1 s and after 3 s. */
const firstTimeoutMs = 1_500;
const secondTimeoutMs = 4_000;
/** During this pause, a task that has just exited can report its status, and pending rules can be programmed. */
const pauseMs = 2_000;
/** Concurrent probes are limited, because each probe is a process on the node. */
const probesAtATime = 4;
/** A node starts no further probes once a round has lasted this long. */
const roundMs = 15_000;

export type AskHost = (nodeId: NodeId, request: HostRequest) => Promise<HostResponse>;
/** Runs `work` for each node that has not failed yet, and records the errors. */
type OnEachNode = (ids: readonly NodeId[], work: (id: NodeId) => Promise<void>) => Promise<void>;
type Plan = ReadonlyMap<NodeId, readonly PlannedProbe[]>;
type Results = Map<PlannedProbe, NetworkProbeResult>;

export class NetworkCheckRun {
  readonly #store: View;
  readonly #clock: Clock;
  readonly #ask: AskHost;
  readonly #onEach: OnEachNode;
  readonly #probeErrors = new Map<NodeId, string>();
  #firewalls = new Map<NodeId, HostFirewall>();
  #plan: Plan = new Map();
  /** Tasks whose process has ended. A busy node may take many seconds to report that to the store. */
  readonly #gone = new Set<TaskId>();
  readonly #isAlive = (task: Task): boolean => !this.#gone.has(task.ID) && isServing(this.#store, task);

  constructor(store: View, clock: Clock, ask: AskHost, onEach: OnEachNode) {
    this.#store = store;
    this.#clock = clock;
    this.#ask = ask;
    this.#onEach = onEach;
  }

  async run(nodes: readonly ClusterNode[], entryCandidates: readonly NodeId[] = []): Promise<FailedProbe[]> {
    const store = this.#store;
    const senders = nodes.filter((node) => dataPlaneOf(node).kind === 'vxlan');
    this.#plan = planProbes(store, senders);
    const servers = nodes
      .filter(({ ID, RouteServer }) => RouteServer?.IsServing || entryCandidates.includes(ID))
      .map(({ ID }) => ID);
    const examined = [...new Set([...this.#plan.keys(), ...servers])];
    const before = await this.#readFirewalls(examined);
    const first = await this.#round(this.#plan, firstTimeoutMs);
    const isDoubtful = (probe: PlannedProbe) => {
      const result = first.get(probe);
      return (
        result !== undefined && (Boolean(result.error) || failuresOf(probe, result, this.#isAlive).length > 0)
      );
    };
    const again = new Map([...this.#plan].map(([id, probes]) => [id, probes.filter(isDoubtful)]));
    if ([...again.values()].every((probes) => probes.length === 0)) {
      this.#firewalls = withMatchesSince(before, before);
      return [];
    }
    await delay(this.#clock, pauseMs);
    const second = await this.#round(again, secondTimeoutMs);
    this.#firewalls = withMatchesSince(before, await this.#readFirewalls(examined));
    await this.#findGoneTasks(second);
    return [...second].flatMap(([probe, result]) => {
      const { task } = probe.source;
      const earlier = failuresOf(probe, first.get(probe) ?? {}, this.#isAlive);
      const later = failuresOf(probe, result, this.#isAlive);
      const error = later.length > 0 ? first.get(probe)?.error : result.error;
      if (error && this.#isAlive(task)) this.#probeErrors.set(task.NodeID as NodeId, error);
      return later.filter(({ Kind, To }) => earlier.some((one) => one.Kind === Kind && one.To === To));
    });
  }

  /** Returns what `run` has found out about a node, apart from failed probes. */
  resultOf(id: NodeId): Pick<HostCheck, 'Firewall' | 'NetworksWithoutNat' | 'ProbeError'> {
    const Firewall = this.#firewalls.get(id);
    const masqueraded = Firewall?.MasqueradedSubnets;
    const probes = (this.#plan.get(id) ?? []).filter(({ source }) => this.#isAlive(source.task));
    return {
      Firewall,
      NetworksWithoutNat: masqueraded && networksWithoutNat(probes, masqueraded),
      ProbeError: this.#probeErrors.get(id),
    };
  }

  async #readFirewalls(ids: readonly NodeId[]): Promise<Map<NodeId, HostFirewall>> {
    const firewalls = new Map<NodeId, HostFirewall>();
    await this.#onEach(ids, async (id) => {
      const { firewall_json } = await this.#ask(id, { read_firewall: true });
      if (firewall_json) firewalls.set(id, JSON.parse(firewall_json) as HostFirewall);
    });
    return firewalls;
  }

  /** Asks the nodes whether the source and target tasks of failed probes still exist. */
  async #findGoneTasks(results: Results): Promise<void> {
    const ends = [...results].flatMap(([probe, result]) => {
      const failures = failuresOf(probe, result, this.#isAlive);
      const missed = probe.peers.filter(({ task }) => failures.some(({ To }) => To === task.NodeID));
      return failures.length === 0 ? [] : [probe.source, ...missed];
    });
    const members = [...new Map(ends.map((member) => [member.task.ID, member])).values()];
    await this.#onEach([...this.#plan.keys()], async (id) => {
      const own = members.filter(({ task }) => task.NodeID === id);
      for (let at = 0; at < own.length; at += probesAtATime) {
        const batch = own.slice(at, at + probesAtATime);
        const { network_probes = [] } = await this.#ask(id, {
          probe_networks: { probes: batch.map(buildPresenceRequest) },
        });
        for (const [index, { task }] of batch.entries()) {
          if (network_probes[index]?.task_gone) this.#gone.add(task.ID);
        }
      }
    });
  }

  async #round(plan: Plan, timeoutMs: number): Promise<Results> {
    const results: Results = new Map();
    await this.#onEach([...plan.keys()], async (id) => {
      const probes = plan.get(id) ?? [];
      const endMs = this.#clock.monotonicMs() + roundMs;
      for (let at = 0; at < probes.length; at += probesAtATime) {
        if (this.#clock.monotonicMs() > endMs) {
          this.#probeErrors.set(id, `timed out after ${at} of ${probes.length} networks`);
          return;
        }
        const batch = probes.slice(at, at + probesAtATime);
        const request = {
          probe_networks: { probes: batch.map((probe) => buildProbeRequest(probe, timeoutMs)) },
        };
        const { network_probes = [] } = await this.#ask(id, request);
        for (const [index, result] of network_probes.entries()) {
          results.set(batch[index]!, result);
          if (result.task_gone) this.#gone.add(batch[index]!.source.task.ID);
        }
      }
    });
    return results;
  }
}

/** Returns the later firewall states, keeping only the DOCKER-USER rules that matched packets while the probes ran. */
function withMatchesSince(
  earlier: ReadonlyMap<NodeId, HostFirewall>,
  later: ReadonlyMap<NodeId, HostFirewall>,
): Map<NodeId, HostFirewall> {
  return new Map(
    [...later].map(([id, firewall]) => {
      const countOf = (rule: string) => earlier.get(id)?.UserRules.find(({ Rule }) => Rule === rule)?.Packets;
      const UserRules = firewall.UserRules.filter(({ Rule, Packets }) => Packets > (countOf(Rule) ?? 0));
      return [id, { ...firewall, UserRules }];
    }),
  );
}
