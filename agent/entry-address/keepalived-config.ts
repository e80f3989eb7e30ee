/**
 * Writes keepalived's configuration. Pure.
 *
 * VRRP is sent by unicast. Other routers on the LAN thus never see the packets, whatever their router ids are, and a firewall that tracks connections
 * accepts a peer's packets as replies. All nodes that are equally fit have the same priority, so the address moves only for a reason.
 */
import type { EntrySetting } from '../../proto/generated/shoal/v1/EntrySetting.ts';
import { entryInterfaceLabel } from '../../proto/networks/entry-address.ts';
import { parseAddress } from '../../proto/syntax/ip-address.ts';

export interface Fitness {
  /** Whether there are routes that this node doesn't answer. */
  readonly lacksRoutes: boolean;
  readonly daemonPid: number;
}

export function keepalivedConfig(setting: EntrySetting, { lacksRoutes, daemonPid }: Fitness): string {
  // An unfit node only lowers its priority, because it is better than no holder.
  const priority = 200 - (setting.is_drained ? 20 : 0) - (lacksRoutes ? 100 : 0);
  const instances = (setting.addresses ?? []).map(({ address = '', device, source, peers = [] }) => {
    const { family, value } = parseAddress(address)!;
    // The host never chooses such an address as a source, and host-listing.ts recognizes it by these marks.
    const held =
      family === 4
        ? `${address}/32 dev ${device} label ${entryInterfaceLabel}`
        : `${address}/128 dev ${device} noprefixroute preferred_lft 0`;
    // Without a peer, keepalived would use multicast. Packets to the entry address stay on the host, where keepalived doesn't receive them.
    const receivers = peers.length > 0 ? peers : [address];
    return `vrrp_instance shoal_ipv${family} {
  interface ${device}
  virtual_router_id ${1n + (value % 255n)}
  priority ${priority}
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
# After a minute without shoald, this node's list of tasks may be outdated.
vrrp_script shoald {
  script "/usr/bin/test -d /proc/${daemonPid}"
  interval 5
  fall 12
  weight -50
}
${instances.join('')}`;
}

/** Returns the addresses of a configuration as `ip address` takes them, such as `192.0.2.10/32 dev eth0`. */
export function addressesIn(config: string): string[] {
  return config.match(/\S+\/\d+ dev \S+/g) ?? [];
}
