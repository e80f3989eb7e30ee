/** What the data plane gets from the node's other parts. */
import type { EndpointsReport } from '../../proto/generated/shoal/v1/EndpointsReport.ts';
import type { EndpointsUpdate } from '../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import type { AttachmentRequests } from './bridge/container-attachments.ts';
import type { KernelRules } from './capability-probe.ts';
import type { DesiredDataPlane } from './desired-state.ts';
import type { DnsResponder } from './dns/dns-server.ts';
import type { HostGuardOptions } from './host/host-guard.ts';
import type { Intruders } from './intruders/intruders.ts';
import type { ContainerFinder } from './lost/end-connections.ts';
import type { PeerAddressesOptions } from './overlay/peer-addresses.ts';
import type { EncryptionKind } from './overlay/wireguard-keys.ts';
import type { ReconcilerOptions } from './reconciler.ts';

export interface DataPlaneOptions extends ReconcilerOptions, HostGuardOptions, PeerAddressesOptions {
  /** Called with the time from an update's arrival until its rules were programmed. */
  readonly onProgrammed?: ((tookMs: number) => void) | undefined;
  /** The kind of encryption and the key rotation interval. When absent, encrypted networks don't reach other hosts. */
  readonly encryption?: { readonly kind: EncryptionKind; readonly rotateEveryMs: number } | undefined;
  /** The optional kernel features that the rules may use. When absent, the rules use only features that every kernel has. */
  readonly rules?: KernelRules;
  /** The server that answers DNS queries. Defaults to a server in this process. */
  readonly dns?: DnsResponder;
  /** Whether any container on this node is attached to one of the networks. Such containers keep running when the agent stops. */
  readonly hasContainers?: (desired: DesiredDataPlane) => Promise<boolean>;
  /** Finds the containers that may have connections to lost tasks. */
  readonly engine?: ContainerFinder;
  /** The address requests for standalone containers, and the handler for the managers' responses. */
  readonly attachments?: Pick<AttachmentRequests, 'requests' | 'answered'>;
  readonly intruders?: Intruders;
  /** The route server, which receives the same desired state as the data plane. */
  readonly routes?:
    | {
        restore(desired: DesiredDataPlane): Promise<void>;
        follow(desired: DesiredDataPlane): void;
        drained(): Promise<unknown> | undefined;
        endSessions(addresses: readonly string[]): void;
        readonly sessions: Pick<EndpointsReport, 'busy_addresses' | 'connected_addresses'>;
      }
    | undefined;
  readonly entry?: { follow(setting: EndpointsUpdate['entry']): void } | undefined;
  readonly selfTests?: {
    follow(update: EndpointsUpdate): void;
    /** Marks the tasks that should get no new connections as draining. */
    avoiding(desired: DesiredDataPlane): DesiredDataPlane;
    report(): Pick<EndpointsReport, 'failed_tests' | 'repairs'>;
    onForeignChange(): void;
  };
}
