/** Observes what a cluster does to its hosts: routes, listening ports, the firewall, and who can reach a task. */
import { waitFor } from '../lab.ts';
import type { ComparedCluster, NodeRole, Observations } from './compared-cluster.ts';

async function onHost(cluster: ComparedCluster, node: NodeRole, script: string): Promise<string> {
  return cluster.withRoles((await cluster.hosts[node].exec('sh', '-ec', script)).stdout.trim());
}

/**
 * Returns the ports that other machines can reach, including the kernel's vxlan port. Ingress ports are left out, because Docker
 * Swarm opens them only on hosts with IPVS.
 */
function listeningPorts(cluster: ComparedCluster, node: NodeRole): Promise<string> {
  const addresses = `\\*|0.0.0.0|\\[::\\]|${cluster.hosts[node].address}`;
  return onHost(
    cluster,
    node,
    `ss -Hlntu | awk '{ print $5 "/" $1 }' | sed -En 's/^(${addresses})://p' | grep -v ^808 | sort -uV | xargs`,
  );
}

async function observeHostPort(cluster: ComparedCluster): Promise<Observations> {
  const { first, second } = cluster.hosts;
  const flags = [
    '--network',
    'app_back',
    '--endpoint-mode',
    'dnsrr',
    '--publish',
    'mode=host,published=8090,target=80',
  ];
  const page =
    "mkdir -p /www/cgi-bin; printf '#!/bin/sh\\necho; echo $REMOTE_ADDR' >/www/cgi-bin/peer; chmod +x /www/cgi-bin/peer";
  await cluster.create(
    'port',
    'second',
    '--init',
    ...flags,
    'busybox:lab',
    'sh',
    '-c',
    `${page}; exec httpd -f -p 0.0.0.0:80 -h /www`,
  );
  const url = (address: string) => `http://${address}:8090/cgi-bin/peer`;
  const fetch = (address: string) => `curl -sf -m 3 --noproxy '*' ${url(address)}`;
  const answers = (address: string) => `${fetch(address)} >/dev/null && echo answers || echo closed`;
  await waitFor(`the port in ${cluster.kind}`, 60_000, () => onHost(cluster, 'first', fetch(second.address)));
  await cluster.learnRoles();
  const fromTask = async (service: string, node: NodeRole, address: string) =>
    cluster.withRoles(
      await cluster.run(
        await cluster.container(service, node),
        `timeout 5 wget -qO- ${address} || echo closed`,
      ),
    );
  const observations = {
    'client address at a host port': await onHost(cluster, 'first', fetch(second.address)),
    'host port at 127.0.0.1': await onHost(cluster, 'second', answers('127.0.0.1')),
    'host port at the own address': await onHost(cluster, 'second', answers(second.address)),
    'host port on a node without the task': await onHost(cluster, 'second', answers(first.address)),
    'client address of a task at a host port of another node': await fromTask(
      'app_client',
      'first',
      url(second.address),
    ),
    'host port from a task on the same node':
      (await fromTask('app_agent', 'second', url(second.address))) === 'closed' ? 'closed' : 'answers',
    'client address between tasks': await fromTask('app_client', 'first', 'http://port/cgi-bin/peer'),
  };
  const rule = `DOCKER-USER -s ${first.address} -p tcp -m conntrack --ctorigdstport 8090 -j DROP`;
  await onHost(cluster, 'second', `iptables -w -I ${rule}`);
  const withRule = await onHost(cluster, 'first', answers(second.address));
  await onHost(cluster, 'second', `iptables -w -D ${rule}`);
  const task = cluster.addressOf(await cluster.taskIn('port', 'running'), 'app_back');
  const reaches = `curl -sf -m 2 --noproxy '*' http://${task}/cgi-bin/peer >/dev/null && echo answers || echo closed`;
  const direct = await onHost(cluster, 'second', reaches);
  // Simulates a machine on the LAN that has a route to the overlay through the node.
  const route = `${task} via ${second.address}`;
  const routed = await cluster.lab.script(
    'exec',
    'sw',
    'sh',
    '-ec',
    `ip route add ${route}; ${reaches}; ip route del ${route}`,
  );
  await cluster.docker('service', 'rm', 'port');
  return {
    ...observations,
    'host port that DOCKER-USER closes': withRule,
    'task address from its host': direct,
    'task address from the LAN through its host': routed.stdout.trim(),
  };
}

export async function observeHosts(cluster: ComparedCluster): Promise<Observations> {
  const task = cluster.addressOf(await cluster.taskIn('app_cache', 'running'), 'app_back');
  const onFirst = (script: string) => onHost(cluster, 'first', script);
  const bind = `require('node:dgram').createSocket('udp4').on('error', (e) => console.log(e.code)).bind(53, function () { console.log('free'); this.close(); })`;
  return {
    'default route': await onFirst('ip route show default'),
    'routes of the LAN': await onFirst('ip route show dev eth0'),
    'route to an overlay address': await onFirst(
      `ip route get ${task} | grep -q 'dev eth0' && echo through the LAN || echo into the overlay`,
    ),
    'routing rules': await onFirst('ip rule'),
    'addresses and MTU of the LAN interface': await onFirst(
      "ip -o -4 addr show eth0 | awk '{ print $4 }'; cat /sys/class/net/eth0/mtu",
    ),
    'resolv.conf': await onFirst('cat /etc/resolv.conf'),
    forwarding: await onFirst('cd /proc/sys/net; grep . ipv4/ip_forward ipv6/conf/all/forwarding'),
    'settings of the LAN interface': await onFirst(
      'cd /proc/sys/net/ipv4/conf; grep . eth0/rp_filter eth0/route_localnet eth0/proxy_arp all/rp_filter all/route_localnet',
    ),
    'listening ports of a manager': await listeningPorts(cluster, 'first'),
    'listening ports of a worker': await listeningPorts(cluster, 'second'),
    'port 53': await onFirst(`${process.execPath} -e "${bind}"`),
    'firewall policies': await onFirst("iptables -w -S | grep '^-P'"),
    'first rule for forwarded packets': await onFirst("iptables -w -S FORWARD | grep -m 1 '^-A'"),
    'rules in DOCKER-USER': await onFirst('iptables -w -S DOCKER-USER'),
    ...(await observeHostPort(cluster)),
  };
}
