import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { canEndSockets, endConnections } from '../../../../agent/network/lost/end-connections.ts';
import { idleSockets } from '../../../lab/clients/idle-sockets.ts';
import { waitFor } from '../../../lab/lab.ts';
import { NetworkNamespace } from '../network-namespace.ts';

describe('ending connections in a kernel', function () {
  this.timeout(60_000);
  const programs: ChildProcess[] = [];
  let host: NetworkNamespace;

  before(async function () {
    if (process.getuid?.() !== 0) return this.skip();
    host = await NetworkNamespace.start();
  });

  after(async () => {
    for (const program of programs) program.kill();
    await host?.end();
  });

  /** Returns a function that lists the connections with an event. */
  function start(...connections: string[]): (event: string) => string[] {
    const [program = '', ...words] = [...host.enter, ...idleSockets.command, ...connections];
    const child = spawn(program, words);
    programs.push(child);
    let log = '';
    child.stdout.on('data', (text: Buffer) => (log += text));
    return (event) => [...log.matchAll(new RegExp(`^${event} (.+)`, 'gm'))].map(([, name]) => name!).sort();
  }

  it('ends hundreds of direct and forwarded connections of both families, and no others', async () => {
    const kernel = new Kernel({ prefix: host.enter });
    await kernel.ip([
      'link set lo up',
      'address add 10.1.0.1/32 dev lo',
      // Without `nodad`, a route can't use the address until a kernel thread has checked it.
      'address add fd00::1/128 dev lo nodad',
      'route add local 10.1.0.0/24 dev lo src 10.1.0.1',
      'route add local fd00::/64 dev lo src fd00::1',
    ]);
    await kernel.nft([
      'add table inet test',
      'add chain inet test out { type nat hook output priority -110; }',
      'add rule inet test out ip daddr 10.1.0.2 tcp dport 3000 dnat ip to 10.1.0.5',
      'add rule inet test out ip daddr 10.1.0.2 tcp dport 3001 dnat ip to 10.1.0.6:3000',
      'add rule inet test out ip6 daddr fd00::2 dnat ip6 to fd00::5',
    ]);
    const lost = [
      ...Array.from({ length: 250 }, (_, index) => `direct${index}=10.1.0.5:3000`),
      ...['virtual=10.1.0.2:3000', 'six=[fd00::5]:3000', 'virtual-six=[fd00::2]:3000'],
    ];
    const others = ['other=10.1.0.6:3000', 'other-virtual=10.1.0.2:3001', 'other-six=[fd00::6]:3000'];
    start();
    const events = start(...lost, ...others);
    await waitFor('the connections', 30_000, () => events('open').length === lost.length + others.length);

    const networks = [
      { subnets: ['10.1.0.0/24', 'fd00::/64'], gateways: ['10.1.0.1/24', 'fd00::1/64'], isIngress: false },
    ];
    assert.equal(await endConnections(kernel, undefined, networks, ['10.1.0.5', 'fd00:0::5']), lost.length);
    await waitFor('the connections to end', 30_000, () => events('ended').length >= lost.length);
    assert.deepEqual(events('ended'), lost.map((one) => one.split('=')[0]).sort());
    const entries = await kernel.run('sh', [
      '-c',
      'conntrack -L -f ipv4 -p tcp; conntrack -L -f ipv6 -p tcp',
    ]);
    assert.doesNotMatch(entries, /ESTABLISHED.* src=(10\.1\.0\.5|fd00::5) /);
    assert.match(entries, /ESTABLISHED.* dport=3001 /);
  });

  it('is found to work by the probe', async () => {
    assert.equal(await canEndSockets(new Kernel()), true);
  });
});
