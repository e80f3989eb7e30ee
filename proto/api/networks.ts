/** Responses about networks that are not part of Docker's API. */

/** The body of POST /networks/{id}/grow. */
export interface NetworkGrowRequest {
  /** The new network's subnets. The managers choose one for each family that has none here. */
  readonly Subnets?: readonly string[];
  /** Adds IPv6. A network that has IPv6 keeps it. */
  readonly EnableIPv6?: boolean;
}

export interface NetworkGrowth {
  /** The ID of the new ingress network. */
  readonly Id: string;
  readonly Subnets: readonly string[];
  /** The name that the former ingress network has until its last task is gone. */
  readonly RetiredName: string;
}

/** The names of the nodes that have applied an update to their kernel, and of the live nodes that have not applied it yet. */
export interface Programming {
  /** The number of the update that sent the current state to the nodes, or 0 if that state has not been sent yet. */
  readonly Version: number;
  readonly Programmed: readonly string[];
  readonly Missing: readonly string[];
}

export interface NetworkEndpoints {
  readonly Nodes: readonly {
    readonly ID: string;
    readonly Name: string;
    /** The node's own addresses on the network. */
    readonly Addresses: readonly string[];
    /** The last update that the node has programmed, or 0 when unknown. */
    readonly Version: number;
    /** The state `silent` means that the node is up, but its data plane is not connected to the leader. */
    readonly State: 'current' | 'behind' | 'silent' | 'down';
    readonly Problems: readonly string[];
  }[];
  readonly Services: readonly (Programming & {
    readonly ID: string;
    readonly Name: string;
    /** The service's virtual addresses. Empty in dnsrr mode. */
    readonly VirtualAddresses: readonly string[];
    readonly Ports: readonly string[];
  })[];
  readonly Endpoints: readonly (Programming & {
    /** The task's name, such as `web.1`. */
    readonly Name: string;
    readonly Service: string;
    readonly TaskID: string;
    readonly Node: string;
    readonly Addresses: readonly string[];
    /** A `draining` task gets no new connections. */
    readonly State: 'serving' | 'draining';
  })[];
}

export interface NetworkDifference {
  readonly Node: string;
  /** The last update that was sent to the node; 0 when none was. */
  readonly Version: number;
  /**
   * The commands for nft, ip, bridge, wg, sysctl and iptables that the node would run now, in order. Empty when its kernel is up
   * to date.
   */
  readonly Operations: readonly string[];
}
