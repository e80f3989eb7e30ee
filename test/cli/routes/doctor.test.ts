/** Tests the ports of routes, from the leader's check of the hosts to the findings of doctor. */
import assert from 'node:assert/strict';
import { closedRoutePorts, routePaths, routePorts } from '../../../manager/maintenance/port-paths.ts';
import { createMetrics } from '../../../manager/metrics.ts';
import { checkProblems } from '../../../manager/problems/checks/checks.ts';
import type { HostFirewall } from '../../../proto/objects/host-checks.ts';
import { healthy } from '../../manager/problems/findings.ts';
import { RoutedCluster, serving } from './routed-cluster.ts';

describe('routes in doctor and metrics', () => {
  let cluster: RoutedCluster;

  before(async () => {
    cluster = await RoutedCluster.start();
    cluster.node('h1', { RouteServer: serving });
    await cluster.service('web', 'a.test=80,b.test=80');
    cluster.agree();
  });
  after(() => cluster.stacks.close());

  function found(firewall: Partial<HostFirewall>, blockedPorts: readonly number[]): string {
    const { store } = cluster.host;
    const nodes = store.list('node');
    const paths = routePaths(nodes);
    const blocked = paths.filter(({ Port }) => blockedPorts.includes(Port));
    const Hosts = nodes.map(({ ID }) => {
      const host = {
        NodeID: ID,
        Firewall: { HasUfw: false, DroppingChains: [], UserRules: [], ...firewall },
      };
      return { ...host, ClosedRoutePorts: closedRoutePorts(store, host, routePorts(store), paths, blocked) };
    });
    return checkProblems(store, { ...healthy, Hosts })
      .map(({ Object: node, Cause, Remedies }) => [`${node.Name}: ${Cause}`, ...Remedies].join('\n'))
      .join('\n');
  }

  it('doctor reports a closed port on a serving node, with the firewall command that opens the port', () => {
    const chain = {
      Name: 'inet filter input',
      Hook: 'input',
      AcceptsBridges: true,
      AcceptsTunnels: true,
    } as const;
    assert.equal(found({}, []), '');
    assert.match(
      found({ HasUfw: true, PortsWithoutRule: [80, 443] }, []),
      /^h1: it serves routes, but its firewall blocks 80\/tcp and 443\/tcp\nto open 80\/tcp and 443\/tcp, on h1: ufw allow 80\/tcp && ufw allow 443\/tcp\n[^\n]+$/,
    );
    assert.match(
      found({ DroppingChains: [chain] }, [443]),
      /another node can’t reach 443\/tcp\nto open 443\/tcp, on h1: nft 'insert rule inet filter input tcp dport 443 accept'\n/,
    );
    assert.match(
      found({ Firewalld: { Bridges: [], HasTunnels: false } }, [80]),
      /firewall-cmd --permanent --add-port=80\/tcp\n/,
    );
    assert.match(found({}, [80]), /iptables -I INPUT -p tcp --dport 80 -j ACCEPT\n/);
  });

  it('doctor does not ask for port 443 while no route is to get a certificate', () => {
    cluster.agree(false);
    const text = found({ PortsWithoutRule: [80, 443] }, [80, 443]);
    cluster.agree();
    assert.match(text, /blocks 80\/tcp\n/);
    assert.doesNotMatch(text, /443/);
  });

  it('doctor accepts a firewall that admits only trusted proxies', async () => {
    assert.equal((await cluster.shoal('swarm', 'update', '--route-trusted-proxies', '10.0.0.9')).status, 0);
    assert.equal(found({ PortsWithoutRule: [] }, [80, 443]) + found({ PortsWithoutRule: [80] }, []), '');
    assert.match(found({ PortsWithoutRule: [80] }, [80, 443]), /blocks 80\/tcp\n/);
  });

  it('shows a limited user the stored problems without the names of other stacks, and starts no run for that user', async () => {
    const { host, stacks } = cluster;
    const { store, nodeId: From } = host;
    const LargestLog = { Path: '/d/log', Bytes: 1, Container: 'bank_db.1', Service: 'bank_db' };
    const Disks = [{ Path: '/d', HasImages: false, UsedShare: 0.9, UsedInodeShare: 0, LargestLog }];
    const probe = { From, To: From, TaskID: 't', Network: 'bank_net', IsEncrypted: false, Address: '' };
    let runs = 0;
    host.maintenance.measureHosts = async () => {
      runs += 1;
      return { ...healthy, Hosts: [{ NodeID: From, Disks }], FailedProbes: [{ ...probe, Kind: 'dns' }] };
    };
    assert.match((await cluster.shoal('doctor')).stdout, /network bank_net.*container bank_db\.1/s);
    const user = await stacks.user({ Role: 'view', Stacks: ['shop'] });
    const { text } = await user.get('/swarm/diagnosis');
    assert.match(text, /DNS queries of its tasks get no answer.*90 % full/);
    for (const path of ['/swarm/diagnosis', '/swarm/problems', '/swarm', '/info'])
      assert.doesNotMatch((await user.get(path)).text, /bank/, path);
    assert.deepEqual([runs, store.cluster()!.CheckedProblems?.length], [1, 2]);
  });

  it('the metrics show the certificate expiry and the failure state of each routed host name', async () => {
    const issued = cluster.issued(60);
    for (const host of ['a.test', 'unrouted.test']) cluster.certificate(host, issued);
    cluster.certificate('b.test', cluster.failure());
    const { store, clock } = cluster.host;
    const nothing = () => undefined;
    const { registry } = createMetrics(
      { store: () => store, raft: nothing, networks: nothing, node: nothing },
      clock,
    );
    assert.deepEqual((await registry.metrics()).match(/^shoal_route_certificate.*/gm), [
      `shoal_route_certificate_expiry_timestamp_seconds{host="a.test"} ${Date.parse(issued.Issued.NotAfter) / 1000}`,
      'shoal_route_certificate_failing{host="a.test"} 0',
      'shoal_route_certificate_failing{host="b.test"} 1',
    ]);
  });
});
