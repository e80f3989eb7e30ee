/**
 * Writes keepalived's configuration. Pure.
 *
 * VRRP is sent by unicast. Other routers on the LAN thus never see the packets, whatever their router ids are, and a firewall that tracks connections
 * accepts a peer's packets as replies. No node outranks a holder that is equally fit, so the address moves only for a reason.
 */
import type { EntrySetting } from '../../proto/generated/shoal/v1/EntrySetting.ts';
import { entryInterfaceLabel } from '../../proto/networks/entry-address.ts';
import { parseAddress } from '../../proto/syntax/ip-address.ts';

/** With `path`, the node can't reach the tasks of some other node. With `node`, it may reach none. */
export type Impairment = 'none' | 'path' | 'node';
/** All penalties together leave a positive priority, and each outweighs the holder's advantage. */
const penalties: Record<Impairment, number> = { none: 0, path: 10, node: 28 };

export interface Fitness {
  readonly impairment?: Impairment | undefined;
  /** Whether there are routes that this node doesn't answer. */
  readonly lacksRoutes: boolean;
  /** The host's addresses while it has a session with the managers, and otherwise none. */
  readonly heldInSession: readonly string[];
  /** shoald keeps creating this file, and keepalived's check removes it. Unlike a file's age, that doesn't depend on the clock. */
  readonly heartbeatFile: string;
  readonly rmProgram: string;
}

const checkSeconds = 5;
/**
 * After this time without shoald, the node's list of tasks may be outdated. The managers have replaced the tasks of a dead or hung daemon by then,
 * but they wait for a restart.
 */
const toleratedSeconds = { silence: 15, restart: 60 };

export function keepalivedConfig(setting: EntrySetting, fitness: Fitness): string {
  const { lacksRoutes, impairment = 'none', heldInSession, heartbeatFile, rmProgram } = fitness;
  // An unfit node only lowers its priority, because it is better than no holder.
  const priority = 200 - (setting.is_drained ? 20 : 0) - (lacksRoutes ? 100 : 0) - penalties[impairment];
  const instances = (setting.addresses ?? []).map(({ address = '', device, source, peers = [] }) => {
    const { family, value } = parseAddress(address)!;
    // The host never chooses such an address as a source, and host-listing.ts recognizes it by these marks.
    const held =
      family === 4
        ? `${address}/32 dev ${device} label ${entryInterfaceLabel}`
        : `${address}/128 dev ${device} noprefixroute preferred_lft 0`;
    // A host that was cut off returns as a second holder, with an outdated list of tasks, and must lose the election.
    // Only the holder gets the advantage, so that losing the managers moves nothing.
    const advantage = heldInSession.includes(address) ? 5 : 0;
    // Without a peer, keepalived would use multicast. Packets to the entry address stay on the host, where keepalived doesn't receive them.
    const receivers = peers.length > 0 ? peers : [address];
    return `vrrp_instance shoal_ipv${family} {
  interface ${device}
  virtual_router_id ${1n + (value % 255n)}
  priority ${priority + advantage}
  advert_int 1
  unicast_src_ip ${source}
  unicast_peer {
    ${receivers.join('\n    ')}
  }
  virtual_ipaddress {
    ${held}
  }
  track_script {
    shoald
  }
}
`;
  });
  return `global_defs {
  vrrp_version 3
  dynamic_interfaces
  script_user root
  enable_script_security
  # When several nodes claim the address at once, the winner must be the last to announce it.
  vrrp_higher_prio_send_advert true
  vrrp_garp_master_delay 1
  vrrp_garp_lower_prio_delay 1
  vrrp_garp_master_refresh 30
}
vrrp_script shoald {
  script "${rmProgram} '${heartbeatFile}'"
  interval ${checkSeconds}
  fall ${toleratedSeconds.silence / checkSeconds}
  weight -50
}
${instances.join('')}`;
}

/** Returns the configuration for the time in which shoald restarts in order. */
export function configForRestart(config: string): string {
  return config.replace(/^ {2}fall \d+$/m, `  fall ${toleratedSeconds.restart / checkSeconds}`);
}

/** Returns the addresses of a configuration as `ip address` takes them, such as `192.0.2.10/32 dev eth0`. */
export function addressesIn(config: string): string[] {
  return config.match(/\S+\/\d+ dev \S+/g) ?? [];
}
