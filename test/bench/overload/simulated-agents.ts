/** Many agents in one process, with simulated engines and real gRPC and TLS. */
import { Agent } from '../../../agent/agent.ts';
import { SimulatedEngine } from '../../../agent/engine/simulated/simulated-engine.ts';
import { fetchRoots, requestCertificate } from '../../../agent/identity/enrolment.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { readNodeCertificate } from '../../../proto/pki/certificate.ts';
import { parseJoinToken } from '../../../proto/pki/credentials.ts';
import { makeRequest } from '../../../proto/pki/x509.ts';
import type { NodeIdentity } from '../../../proto/rpc/grpc.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { MemoryTaskFiles, MemoryTaskStore } from '../../agent/memory-stores.ts';

export interface NodeOfBench {
  readonly nodeId: string;
  readonly identity: NodeIdentity;
}

export type AgentsOrder =
  /** Starts agents for already enrolled nodes, all at once. */
  | { readonly kind: 'start'; readonly address: string; readonly nodes: readonly NodeOfBench[] }
  /** Enrols new nodes and starts their agents. Returns their ids. */
  | {
      readonly kind: 'join';
      readonly address: string;
      readonly token: string;
      readonly count: number;
      readonly atOnce: number;
    }
  /** Returns the number of agents that have a session with one of the managers at `addresses`. */
  | { readonly kind: 'sessions'; readonly addresses: readonly string[] };

const joinAttempts = 5;

export class SimulatedAgents {
  readonly #agents: Agent[] = [];

  async carryOut(order: AgentsOrder): Promise<unknown> {
    switch (order.kind) {
      case 'start':
        return Promise.all(order.nodes.map((node) => this.#start(node, order.address)));
      case 'join':
        return this.#join(order);
      case 'sessions':
        return this.#agents.filter(
          ({ session }) => session.kind === 'established' && order.addresses.includes(session.address),
        ).length;
    }
  }

  async #join({ address, token, count, atOnce }: Extract<AgentsOrder, { kind: 'join' }>): Promise<string[]> {
    const nodeIds: string[] = [];
    let left = count;
    const joinInTurn = async (): Promise<void> => {
      while (left-- > 0) {
        const node = await enrol(address, token);
        nodeIds.push(node.nodeId);
        await this.#start(node, address);
      }
    };
    await Promise.all(Array.from({ length: atOnce }, joinInTurn));
    return nodeIds;
  }

  #start({ nodeId, identity }: NodeOfBench, address: string): Promise<void> {
    const agent = new Agent({
      identity: {
        current: () => ({ identity, certificate: { nodeId } }),
        tlsInfo: () => undefined,
        onChange: () => () => {},
      },
      engine: new SimulatedEngine({ clock: realClock, random: realRandom, startMs: [5, 50] }),
      clock: realClock,
      random: realRandom,
      log: silentLog,
      hostname: nodeId,
      managers: [address],
      dataDir: '/nowhere',
      runDir: '/nowhere',
      taskStore: new MemoryTaskStore(),
      files: new MemoryTaskFiles(),
    });
    this.#agents.push(agent);
    return agent.start();
  }
}

/** Makes the same calls as `swarm join`. */
async function enrol(address: string, token: string): Promise<NodeOfBench> {
  const context = { clock: realClock, version: packageVersion() };
  const request = await makeRequest();
  for (let attempt = 1; ; attempt += 1) {
    try {
      const rootsPem = await fetchRoots(address, parseJoinToken(token), context);
      const enrolment = { ...request, rootsPem, token, availability: 'active' } as const;
      const identity = await requestCertificate(address, enrolment, context);
      return { nodeId: readNodeCertificate(identity.certificatePem).nodeId, identity };
    } catch (error) {
      if (attempt === joinAttempts || !isShoalError(error) || !error.retriable) throw error;
    }
  }
}
