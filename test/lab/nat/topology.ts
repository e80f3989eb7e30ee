/**
 * Puts a lab's hosts behind NAT. The lab's switch is also the router, and the lab's own network plays the internet. A host that is not moved keeps its
 * public address. Move hosts before their daemons start.
 */
import type { Lab, LabHost, Output } from '../lab.ts';

/** A masquerading router. It forwards no port by default, and never sends its own public address back into its LAN. */
export interface HomeRouter {
  /** The first three parts of the LAN's addresses. */
  readonly lan: string;
  publicAddress: string;
  readonly forwarded: { readonly host: LabHost; readonly port: number; readonly protocol: string }[];
}

export class Topology {
  readonly #lab: Lab;
  /** The first three parts of the public addresses. */
  readonly #internet: string;
  readonly #privateAddresses = new Map<LabHost, string>();
  readonly #cloudHosts: LabHost[] = [];
  readonly #routers: HomeRouter[] = [];
  readonly #udpSources = new Map<LabHost, string>();
  #arePrivateNetworksJoined = false;

  constructor(lab: Lab) {
    this.#lab = lab;
    this.#internet = lab.host(1).address.replace(/\.\d+$/, '');
  }

  /** The address of the host's interface. */
  ownAddress(host: LabHost): string {
    return this.#privateAddresses.get(host) ?? host.address;
  }

  /** Puts each host behind 1:1 NAT. Host N gets 192.168.N.1N, and `host.address` remains its public address. */
  async cloud(...hosts: LabHost[]): Promise<void> {
    for (const host of hosts) {
      await this.#move(host, `192.168.${host.name.slice(1)}`);
      await this.#onRouter(`ip addr replace ${host.address}/32 dev br0`);
      this.#cloudHosts.push(host);
    }
    await this.#loadRules();
  }

  /** Puts the hosts on one LAN behind a new router. The first router has .99 and 192.168.9.0/24, the second .98 and 192.168.8.0/24. */
  async home(...hosts: LabHost[]): Promise<HomeRouter> {
    const count = this.#routers.length;
    const publicAddress = `${this.#internet}.${99 - count}`;
    const router: HomeRouter = { lan: `192.168.${9 - count}`, publicAddress, forwarded: [] };
    this.#routers.push(router);
    for (const host of hosts) {
      await this.#move(host, router.lan);
      await host.exec('iptables', '-I', 'INPUT', '-s', `${router.lan}.0/24`, '-j', 'ACCEPT');
    }
    await this.#onRouter(`ip addr replace ${publicAddress}/32 dev br0`);
    await this.#loadRules();
    return router;
  }

  /** Forwards ports such as `2377/tcp` or `51840/udp` from the router's public address to the host. */
  async forward(router: HomeRouter, host: LabHost, ...ports: string[]): Promise<void> {
    for (const [port, protocol = 'tcp'] of ports.map((text) => text.split('/')))
      router.forwarded.push({ host, port: Number(port), protocol });
    await this.#loadRules();
  }

  /** Makes the UDP packets of a host behind NAT leave from another public address, which ends with `lastPart`. */
  async sendUdpFrom(host: LabHost, lastPart: number): Promise<void> {
    const address = `${this.#internet}.${lastPart}`;
    this.#udpSources.set(host, address);
    await this.#onRouter(`ip addr replace ${address}/32 dev br0`);
    await this.#loadRules();
    await this.forgetFlows();
  }

  /** Lets the private networks reach each other, as in one VPC. The firewalls of the hosts behind 1:1 NAT accept them. */
  async joinPrivateNetworks(): Promise<void> {
    this.#arePrivateNetworksJoined = true;
    await this.#loadRules();
    for (const host of this.#cloudHosts)
      await host.exec('iptables', '-I', 'INPUT', '-s', '192.168.0.0/16', '-j', 'ACCEPT');
  }

  /** Makes the routers forget UDP flows that have been idle for `seconds`. */
  async forgetIdleFlowsAfter(seconds: number): Promise<void> {
    const setting = 'net.netfilter.nf_conntrack_udp_timeout';
    await this.#onRouter(`sysctl -qw ${setting}=${seconds} ${setting}_stream=${seconds}`);
  }

  /** Makes the routers forget all UDP flows at once. */
  async forgetFlows(): Promise<void> {
    // conntrack fails when it finds nothing to delete.
    await this.#onRouter('conntrack -D -p udp >/dev/null 2>&1 || true');
  }

  /** Gives the router the public address that ends with `lastPart`. It forgets its connections, as after a reconnection to its provider. */
  async changePublicAddress(router: HomeRouter, lastPart: number): Promise<void> {
    const old = router.publicAddress;
    router.publicAddress = `${this.#internet}.${lastPart}`;
    await this.#onRouter(`ip addr add ${router.publicAddress}/32 dev br0; ip addr del ${old}/32 dev br0`);
    await this.#loadRules();
    await this.#onRouter(
      `for side in --reply-dst --orig-dst; do conntrack -D $side ${old} >/dev/null 2>&1 || true; done`,
    );
  }

  /** Adds a client on the internet, whose address ends with .50. Returns a function that runs a command there. */
  async outsider(): Promise<(...command: string[]) => Promise<Output>> {
    await this.#onRouter(`ip netns add out; ip link add p-out type veth peer name eth0 netns out
      ip link set p-out master br0 up; ip -n out link set eth0 up; ip -n out addr add ${this.#internet}.50/24 dev eth0`);
    return (...command) => this.#lab.script('exec', 'sw', 'ip', 'netns', 'exec', 'out', ...command);
  }

  async #move(host: LabHost, lan: string): Promise<void> {
    const bridge = `lan${lan.split('.')[2]}`;
    const address = `${lan}.${host.address.split('.')[3]}`;
    await this.#onRouter(`[ -e /sys/class/net/${bridge} ] || ip link add ${bridge} type bridge forward_delay 0
      ip addr replace ${lan}.1/24 dev ${bridge}; ip link set ${bridge} up; ip link set p-${host.name} master ${bridge}`);
    const readdress = `ip -4 addr flush dev eth0; ip addr add ${address}/24 dev eth0; ip route replace default via ${lan}.1`;
    await host.exec('sh', '-ec', readdress);
    // A real interface completes a packet's checksums. With a veth, some kernels' NAT damages the unfinished checksums of vxlan packets, also of public hosts.
    await Promise.all(this.#lab.hosts.map((one) => one.exec('ethtool', '--offload', 'eth0', 'tx', 'off')));
    this.#privateAddresses.set(host, address);
  }

  async #loadRules(): Promise<void> {
    const outward = `ct original ip daddr ${this.#internet}.0/24`;
    const destinations = [
      ...this.#cloudHosts.map((host) => `ip daddr ${host.address} dnat to ${this.ownAddress(host)}`),
      ...this.#routers.flatMap(({ lan, publicAddress, forwarded }) =>
        forwarded.map(
          ({ host, port, protocol }) =>
            `ip saddr != ${lan}.0/24 ip daddr ${publicAddress} ${protocol} dport ${port} dnat to ${this.ownAddress(host)}`,
        ),
      ),
    ];
    const sources = [
      ...[...this.#udpSources].map(
        ([host, address]) =>
          `ip saddr ${this.ownAddress(host)} meta l4proto udp ${outward} snat to ${address}`,
      ),
      ...this.#cloudHosts.map(
        (host) => `ip saddr ${this.ownAddress(host)} ${outward} snat to ${host.address}`,
      ),
      ...this.#routers.map(
        ({ lan, publicAddress }) => `ip saddr ${lan}.0/24 ${outward} snat to ${publicAddress}`,
      ),
    ];
    const unsolicited = this.#routers.map(
      ({ publicAddress }) => `ip daddr ${publicAddress} ct state new drop`,
    );
    const forwarding = [
      'ct state established,related accept',
      'ct status dnat accept',
      ...(this.#arePrivateNetworksJoined ? ['ip saddr 192.168.0.0/16 accept'] : []),
      'ip daddr 192.168.0.0/16 drop',
    ];
    const chain = (name: string, type: string, rules: readonly string[]) =>
      `chain ${name} {\n${[`type ${type};`, ...rules].join('\n')}\n}`;
    await this.#onRouter(`echo 1 >/proc/sys/net/ipv4/ip_forward; nft -f - <<END
table ip router
delete table ip router
table ip router {
${chain('destinations', 'nat hook prerouting priority dstnat', destinations)}
${chain('sources', 'nat hook postrouting priority srcnat', sources)}
${chain('unsolicited', 'filter hook input priority 0', unsolicited)}
${chain('forwarding', 'filter hook forward priority 0', forwarding)}
}
END`);
  }

  #onRouter(script: string): Promise<Output> {
    return this.#lab.script('exec', 'sw', 'sh', '-ec', script);
  }
}
