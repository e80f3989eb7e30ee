/** Responses about networks that are not part of Docker's API. */

/** Names of the nodes that have programmed something, and of those that are up and have not yet. */
export interface Programming {
  /** The update that sent its present state to the nodes; 0 when none has yet. */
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
    /** The last update that it has programmed; 0 when unknown. */
    readonly Version: number;
    /** `silent`: the node is up, but its data plane is not connected to the leader. */
    readonly State: 'current' | 'behind' | 'silent' | 'down';
    readonly Problems: readonly string[];
  }[];
  readonly Services: readonly (Programming & {
    readonly ID: string;
    readonly Name: string;
    /** None in dnsrr mode. */
    readonly VirtualAddresses: readonly string[];
    readonly Ports: readonly string[];
  })[];
  readonly Endpoints: readonly (Programming & {
    /** web.1 */
    readonly Name: string;
    readonly Service: string;
    readonly TaskID: string;
    readonly Node: string;
    readonly Addresses: readonly string[];
    /** `draining`: gets no new connections. */
    readonly State: 'serving' | 'draining';
  })[];
}

export interface NetworkDifference {
  readonly Node: string;
  /** The last update that was sent to the node; 0 when none was. */
  readonly Version: number;
  /**
   * What the node would run now, in order: lines of nft, ip, bridge, wg, sysctl and iptables. Empty when nothing
   * differs.
   */
  readonly Operations: readonly string[];
}
