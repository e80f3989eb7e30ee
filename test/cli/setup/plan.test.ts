import assert from 'node:assert/strict';
import { type Probe, probesOf, promotableOf, promotionProbes } from '../../../cli/setup/addresses.ts';
import { type Facts, type HostFacts, parseFacts } from '../../../cli/setup/facts.ts';
import { firewallCommands } from '../../../cli/setup/firewall.ts';
import { installationFault, installationOf } from '../../../cli/setup/host-faults.ts';
import { planLines, planSetup, type Wishes } from '../../../cli/setup/plan.ts';
import { plain } from '../../plain.ts';
import { bare, basics, clusterOf, factsOf, member, release, tools } from './hosts.ts';

type Network = (probe: Probe) => boolean;
const everywhere: Network = () => true;
const internet: Network = ({ address }) => address.startsWith('203.');

function planOf(facts: Facts, network = everywhere, wishes: Partial<Wishes> = {}) {
  const all = { release, managers: undefined, opensPorts: false, consent: 'given' as const, ...wishes };
  const toWorkers = promotionProbes(facts, all.managers ?? 3);
  return planSetup(
    facts,
    probesOf(facts).filter(network),
    all,
    promotableOf(toWorkers, toWorkers.filter(network)),
  );
}

const servers = (count: number) => Array.from({ length: count }, (_, index) => bare(index + 1));
const rented = (n: number) =>
  bare(n, { sshAddress: `203.0.113.${n}`, networks: [`203.0.113.${n}/32`, `10.0.0.${n}/24`] });
const cloud = (n: number) => bare(n, { sshAddress: `203.0.113.${n}`, networks: [`172.31.${n}.5/24`] });
const home = (n: number, lan = 1) =>
  bare(n, { sshAddress: `192.168.${lan}.${n}`, networks: [`192.168.${lan}.${n}/24`] });
const [m1, m2, m3, w4] = [
  member(1, 'manager'),
  member(2, 'manager'),
  member(3, 'manager'),
  member(4, 'worker'),
];
const withCluster = (members: HostFacts[], ...added: HostFacts[]) =>
  factsOf([...members, ...added], clusterOf(members));
const ufw = { kind: 'ufw', rules: [] } as const;

describe('the plan of shoal setup', () => {
  const layouts: [string, Facts, Network, string, Partial<Wishes>?][] = [
    ['one host', factsOf(servers(1)), everywhere, 'manager 10.0.0.1'],
    ['one rented host', factsOf([rented(1)]), everywhere, 'manager 203.0.113.1'],
    ['two hosts', factsOf(servers(2)), everywhere, 'manager 10.0.0.1, worker 10.0.0.2'],
    [
      'four hosts',
      factsOf(servers(4)),
      everywhere,
      'manager 10.0.0.1, manager 10.0.0.2, manager 10.0.0.3, worker 10.0.0.4',
    ],
    [
      '--managers 1',
      factsOf(servers(3)),
      everywhere,
      'manager 10.0.0.1, worker 10.0.0.2, worker 10.0.0.3',
      { managers: 1 },
    ],
    [
      'a private network that works',
      factsOf([rented(1), rented(2)]),
      everywhere,
      'manager 10.0.0.1, worker 10.0.0.2',
    ],
    [
      'a private network that works in one direction',
      factsOf([rented(1), rented(2)]),
      (probe) => internet(probe) || probe.to === 'h1',
      'manager 203.0.113.1, worker 203.0.113.2',
    ],
    ['1:1 NAT', factsOf([cloud(1), cloud(2)]), internet, 'manager 203.0.113.1, worker 203.0.113.2'],
    [
      'a home machine that is named first',
      factsOf([home(3), rented(1), cloud(2)]),
      internet,
      'manager 203.0.113.1, worker 203.0.113.2, worker -',
    ],
    [
      'two machines in one home',
      factsOf([rented(1), home(2), home(3)]),
      (probe) => internet(probe) || (probe.from !== 'h1' && probe.to !== 'h1'),
      'manager 203.0.113.1, worker -, worker -',
    ],
    [
      'a run that ended after the first join',
      withCluster([m1, m2], bare(3), bare(4)),
      everywhere,
      'manager 10.0.0.3, worker 10.0.0.4',
    ],
    ['a fifth host', withCluster([m1, m2, m3, w4], bare(5)), everywhere, 'worker 10.0.0.5'],
    [
      'a public host for an unencrypted cluster',
      withCluster([m1], cloud(2)),
      (probe) => internet(probe) || probe.isManager,
      'worker 203.0.113.2',
    ],
  ];
  for (const [title, facts, network, expected, wishes] of layouts)
    it(`chooses roles and addresses for ${title}`, () => {
      const { faults, joins = [] } = planOf(facts, network, wishes);
      assert.deepEqual(faults, []);
      const words = joins.map(({ role, address = '-' }) => `${role} ${address}`);
      assert.equal(words.join(', '), expected);
    });

  it('encrypts a new cluster on private addresses, unless that is declined', () => {
    const facts = factsOf(servers(2));
    const lines = (wishes = {}) => planLines(planOf(facts, everywhere, wishes), facts, release).join('\n');
    assert.match(lines(), /h1: create an encrypted cluster/);
    assert.match(lines({ encrypt: false }), /h1: create a cluster/);
  });

  it('accepts a host without WireGuard if it is alone, or if encryption is declined', () => {
    const lacking = bare(1, { has: ['systemd', 'perl'] });
    assert.deepEqual(planOf(factsOf([lacking])).faults, []);
    assert.deepEqual(planOf(factsOf([lacking, bare(2)]), everywhere, { encrypt: false }).faults, []);
  });

  const second = (changes: Partial<HostFacts>) => factsOf([bare(1), bare(2, changes)]);
  const docker = { dockerVersion: '26.1', has: tools };
  const refusals: [Facts, RegExp, Network?, Partial<Wishes>?][] = [
    [second({ system: 'alpine', release: '3.20', has: [] }), /^h2: it runs alpine 3.20/],
    [second({ release: '11' }), /^h2: it runs debian 11/],
    [second({ architecture: 'armhf' }), /^h2: .*armhf: install a 64-bit system/],
    [
      second({ architecture: 'arm64' }),
      /^h2: .*--package with a file for arm64/,
      everywhere,
      { release: { ...release, architectures: ['amd64'] } },
    ],
    [second({ has: ['kernel-wireguard', 'perl'] }), /^h2: it does not run systemd/],
    [second({ freeBytes: 2 ** 30 }), /^h2: \/var has .* free/],
    [second({ has: [...basics, 'snap-docker'] }), /^h2: Docker from snap/],
    [second({ ...docker, dockerVersion: '19.03' }), /^h2: Docker 19.03 is too old/],
    [second({ dockerVersion: '26.1' }), /^h2: Docker is installed, but not running/],
    [second({ ...docker, has: [...tools, 'swarm'] }), /^h2: its Docker is in a Swarm/],
    [second({ has: [...basics, 'shoald'] }), /^h2: its Shoal is not from the Debian package/],
    [second({ has: [...basics, 'state'] }), /^h2: \/var\/lib\/shoal has the state of an earlier cluster/],
    [second({ shoal: { version: '0.4.0', isComplete: true } }), /^h2: shoald does not answer/],
    [second({ usedPorts: ['2377/tcp', '4789/udp'] }), /^h2: another program uses 2377\/tcp, 4789\/udp/],
    [second({ hostname: 'h1' }), /^h2: it has the host name of h1/],
    [second({ machineId: 'machine1' }), /^h2: it has the machine ID of h1/],
    [
      second({ machineId: 'machine1', hostname: 'h1' }),
      /^h2: it is the same machine as h1: .*hostnamectl .*systemd-machine-id-setup/,
    ],
    [
      second({ clockAheadMs: -45_000 }),
      /^h2: its clock differs from that of h1 by 45s: run "apt-get install systemd-timesyncd"/,
    ],
    [
      second({ clockAheadMs: 45_000, has: [...basics, 'time-service'] }),
      /45s: run "timedatectl set-ntp true"/,
    ],
    [
      factsOf([m1, m2, bare(3)], clusterOf([m1, m2, m3], ['h3'])),
      /"shoal node demote id3 && shoal node rm id3"/,
    ],
    [
      second({ firewall: ufw }),
      /^h2: its firewall blocks .*--open-ports.*\n +ufw allow from 10.0.0.1 /,
      ({ to }) => to !== 'h2',
    ],
    [
      second({ firewall: { kind: 'other', chains: [], rules: ['ip saddr 10.0.0.3 tcp dport 2377 accept'] } }),
      /^h2: its firewall blocks .*at boot.*\/etc\/iptables\/rules.v4.*:\n +iptables -I INPUT -p tcp --dport 2377 -s 10.0.0.1 /,
      ({ to }) => to !== 'h2',
      { opensPorts: true },
    ],
    [
      factsOf([rented(1), rented(2)]),
      /^h2: the other hosts don’t all reach port 2377/,
      ({ to }) => to !== 'h2',
    ],
    [factsOf([rented(1), home(2), home(3, 2)]), /neither it nor h\d can connect to the other/, internet],
    [withCluster([m1], home(2)), /^h2: .*first run "shoal swarm update --encrypt"/, ({ to }) => to === 'h1'],
    [
      withCluster([m1], bare(2)),
      /^h1: h2 can’t connect to this manager at 10.0.0.1:2377/,
      ({ to }) => to !== 'h1',
    ],
    [second({ has: ['systemd', 'perl'] }), /^h2: it can’t encrypt.*add --encrypt=false/],
    [factsOf([rented(1), home(2)]), /^h2: .*leave out --encrypt=false/, internet, { encrypt: false }],
    [withCluster([m1]), /^--encrypt: .*"shoal swarm update --encrypt=true"/, everywhere, { encrypt: true }],
    [
      second({ firewall: ufw, has: [...basics, 'outgoing-policy'] }),
      /^h2: its ufw denies outgoing/,
      ({ from }) => from !== 'h2',
    ],
    [
      factsOf([
        bare(1, { firewall: ufw }),
        bare(2, {
          firewall: { kind: 'ufw', rules: ['ufw allow out to 10.0.0.0/29'] },
          has: [...basics, 'outgoing-policy'],
        }),
      ]),
      /^h1: its firewall blocks/,
      ({ to }) => to !== 'h1',
    ],
    [factsOf(servers(2)), /^--managers 3: /, everywhere, { managers: 3 }],
    [withCluster([m1, m2, m3]), /^--managers 1: /, everywhere, { managers: 1 }],
    [factsOf([m1, m2], clusterOf([m1])), /^h2: it belongs to another cluster than h1/],
    [factsOf([bare(1), w4]), /^h4: it is a worker of a cluster/],
    [factsOf([member(1, 'manager', '0.4.0', 'locked'), bare(2)]), /^h1: it is locked/],
    [
      factsOf([m1, bare(4)], clusterOf([m1, w4])),
      /^h4: the cluster already has a node h4.*"shoal node rm id4/,
    ],
    [withCluster([member(1, 'manager', '0.3.0')], bare(2)), /^h1: this manager runs Shoal 0.3.0.*--upgrade/],
  ];
  for (const [facts, fault, network, wishes] of refusals)
    it(`refuses with ${fault.source}`, () => {
      const { faults } = planOf(facts, network, wishes);
      assert.notDeepEqual(faults, []);
      for (const one of faults) assert.match(plain(one), fault);
    });

  const [w2, w3] = [member(2, 'worker'), member(3, 'worker')];
  const promotions: [string, Facts, string, Network?, Partial<Wishes>?][] = [
    ['a third host that is added later', withCluster([m1, w2], bare(3)), 'h2 h3'],
    ['three hosts with one manager', withCluster([m1, w2, w3]), 'h2 h3'],
    ['two managers and a worker', withCluster([m1, m2, w4]), 'h4'],
    ['--managers 3', withCluster([m1, w2], bare(3)), 'h2', everywhere, { managers: 3 }],
    ['--managers 1', withCluster([m1, w2], bare(3)), '', everywhere, { managers: 1 }],
    ['two hosts', withCluster([m1], bare(2)), ''],
    ['three managers', withCluster([m1, m2, m3, w4]), ''],
    [
      'a worker that one host does not reach',
      withCluster([m1, w2, w3, w4]),
      'h3 h4',
      ({ from, to }) => from !== 'h3' || to !== 'h2',
    ],
    ['a worker that is down', factsOf([m1, w2, w3], clusterOf([m1, w2, w3], ['h2'])), ''],
    ['a worker that is not named', factsOf([m1, bare(3)], clusterOf([m1, w2])), ''],
  ];
  for (const [title, facts, expected, network, wishes] of promotions)
    it(`promotes ${expected || 'nobody'} for ${title}`, () => {
      const plan = planOf(facts, network, wishes);
      assert.deepEqual([plan.faults, plan.promotions.join(' ')], [[], expected]);
    });

  it('promotes only with --managers, --yes or an answer in a terminal', () => {
    const outcome = (wishes: Partial<Wishes>) => {
      const { promotions, asksToPromote, notes } = planOf(withCluster([m1, w2, w3]), everywhere, wishes);
      return [promotions.length, asksToPromote, notes.map((note) => note.split('. ').at(-1)).join()];
    };
    assert.deepEqual(outcome({ consent: 'given' }), [2, false, '']);
    assert.deepEqual(outcome({ consent: 'ask' }), [2, true, 'Setup asks before it promotes a node']);
    assert.deepEqual(outcome({ consent: 'none' }), [0, false, 'To promote, add --managers 3']);
    assert.deepEqual(outcome({ consent: 'none', managers: 3 }), [2, false, '']);
  });

  it('names the rules for tasks and tunnels for a host with its own nftables chains', () => {
    const chains = ['input', 'forward'].map(
      (hook) => `chain chain ${hook} {\nchain type filter hook ${hook} priority filter; policy drop;`,
    );
    const { firewall } = parseFacts(['chain table inet own {', ...chains].join('\n'), bare(2), 0);
    const host = bare(2, { firewall });
    const commands = firewallCommands(host, factsOf([bare(1), host])).join('\n');
    for (const rule of [
      'input iifname "shoal*" meta',
      'input iifname "shwg*"',
      'input iifname "shdrbd0"',
      'forward oifname "shoal*"',
    ])
      assert.ok(commands.includes(`inet own ${rule}`), `${rule} is missing in ${commands}`);
  });

  it('accepts an installation only if the host then has the packages, and its daemons run', () => {
    const faultOf = (after: HostFacts) =>
      installationFault(after, installationOf(bare(1), release, true)!, release);
    assert.match(faultOf(bare(1))!, /still lacks docker.io, .*Shoal 0.4.0/);
    assert.match(faultOf(member(1, 'manager', '0.3.0'))!, /still lacks Shoal 0.4.0/);
    const without = (thing: string) => ({ ...m1, has: tools.filter((one) => one !== thing) });
    assert.match(faultOf(without('docker-socket'))!, /Docker is installed, but not running/);
    assert.match(faultOf({ ...m1, swarm: undefined })!, /shoald does not answer/);
    assert.equal(faultOf(without('drbdadm')), undefined);
  });

  it('lets the Docker of a new host start at boot', () => {
    const has = [...tools, 'disabled-docker'];
    assert.deepEqual(planOf(withCluster([{ ...m1, has }], bare(2, { ...docker, has }))).disabledEngines, [
      'h2',
    ]);
  });

  it('says that a host has or will get a restic that is too old', () => {
    const notesOf = (changes: Partial<HostFacts>) => planOf(factsOf([bare(1, changes)])).notes.join();
    const jammy = { system: 'ubuntu', release: '22.04' };
    const { resticVersion } = parseFacts('restic restic 0.9.6 compiled with go1.12', m1, 0);
    assert.match(notesOf(jammy), /h1: restic 0.12.1 is too old/);
    assert.match(notesOf({ resticVersion }), /h1: restic 0.9.6 is too old/);
    assert.doesNotMatch(notesOf({ ...jammy, resticVersion: '0.14.0' }), /restic/);
  });

  it('shows how to remove its rules for the address of a removed node, and no other rules', () => {
    const closed = { ...m1, firewall: ufw };
    const added = firewallCommands(closed, withCluster([closed, m2, m3]));
    const rules = [
      ...added,
      'ufw allow from 10.0.0.9 to any port 22 proto tcp',
      'ufw allow from 10.1.0.0/16 to any port 2377 proto tcp',
    ];
    const walled = { ...m1, firewall: { kind: 'ufw', rules } } as const;
    assert.deepEqual(
      planOf(withCluster([walled, m2]))
        .notes[0]!.split(/\n */)
        .slice(1),
      [
        'ufw delete allow from 10.0.0.3 to any port 2377 proto tcp',
        'ufw delete allow from 10.0.0.3 to any port 4789,51840,51841,51842 proto udp',
      ],
    );
    assert.deepEqual(planOf(factsOf([walled, m2], clusterOf([walled, m2, m3]))).notes, []);
  });

  it('reports the faults of all hosts together', () => {
    const hosts = [bare(1, { release: '11' }), bare(2, { freeBytes: 0 }), bare(3, { firewall: ufw })];
    const { faults } = planOf(factsOf(hosts), ({ to }) => to !== 'h3');
    assert.deepEqual(
      faults.map((fault) => fault.slice(0, 2)),
      ['h1', 'h2', 'h3'],
    );
  });

  const installations: [string, Partial<HostFacts>, string][] = [
    [
      'Debian 13',
      {},
      'docker.io haproxy keepalived rsync restic drbd-utils e2fsprogs wireguard-tools + ca-certificates apparmor docker-cli docker-compose docker-buildx',
    ],
    [
      'Debian 12',
      { release: '12' },
      'docker.io haproxy keepalived rsync restic drbd-utils e2fsprogs wireguard-tools + ca-certificates apparmor',
    ],
    [
      'Ubuntu',
      { system: 'ubuntu', release: '24.04' },
      'docker.io haproxy keepalived rsync restic drbd-utils e2fsprogs wireguard-tools + ca-certificates apparmor docker-compose-v2 docker-buildx',
    ],
    [
      'a host with Docker, but without WireGuard in its kernel',
      { ...docker, has: tools.filter((one) => one !== 'kernel-wireguard') },
      'wireguard-go +',
    ],
    [
      'a host that lacks only the tools of DRBD',
      { ...docker, has: tools.filter((one) => one !== 'drbdadm') },
      'drbd-utils +',
    ],
  ];
  for (const [title, changes, expected] of installations)
    it(`installs what is missing on ${title}`, () => {
      const { packages, extras } = planOf(factsOf([bare(1, changes)])).installations[0]!;
      assert.equal([...packages, '+', ...extras].join(' '), expected);
    });

  it('tests nothing and does nothing in a complete cluster, also of an older release', () => {
    for (const facts of [withCluster([m1, m2, m3, w4]), withCluster([member(1, 'manager', '0.3.0')])]) {
      const plan = planOf(facts, everywhere, { opensPorts: true });
      assert.deepEqual([probesOf(facts), plan.faults, planLines(plan, facts, release)], [[], [], []]);
    }
  });

  it('opens ports only with the flag, and chooses addresses afterwards', () => {
    const facts = withCluster([{ ...m1, firewall: ufw }], bare(2));
    assert.deepEqual(planOf(facts).openings, []);
    const { faults, openings, joins } = planOf(facts, ({ to }) => to !== 'h1', { opensPorts: true });
    const commands = [
      'ufw allow from 10.0.0.2 to any port 2377 proto tcp',
      'ufw allow from 10.0.0.2 to any port 4789,51840,51841,51842 proto udp',
      'ufw allow 80,443/tcp',
    ];
    assert.deepEqual([faults, openings, joins], [[], [{ host: 'h1', commands }], undefined]);
    const opened = { ...m1, firewall: { kind: 'ufw', rules: commands } } as const;
    assert.deepEqual(firewallCommands(opened, withCluster([opened], bare(2))), []);
  });

  it('names the ports of networks and of replicated volumes for a provider’s firewall', () => {
    const { notes } = planOf(factsOf([cloud(1), cloud(2)]), internet);
    assert.match(
      notes.join('\n'),
      /provider’s firewall must let 2377\/tcp and 51840,51841,51842\/udp through/,
    );
  });

  it('names the data path port for a provider’s firewall, unless the cluster is encrypted', () => {
    const adviceOf = (facts: Facts, wishes = {}) => planOf(facts, () => false, wishes).faults[0]!;
    const forNodes = /provider.*Between the nodes only, also open 4789\/udp/;
    assert.match(adviceOf(factsOf([cloud(1), cloud(2)]), { encrypt: false }), forNodes);
    assert.doesNotMatch(adviceOf(factsOf([cloud(1), cloud(2)])), /4789/);
    const facts = withCluster([m1], bare(2));
    assert.match(adviceOf(facts), forNodes);
    assert.match(adviceOf({ ...facts, cluster: { ...facts.cluster!, dataPathPort: 7789 } }), /7789\/udp/);
    assert.doesNotMatch(adviceOf({ ...facts, cluster: { ...facts.cluster!, isEncrypted: true } }), /4789/);
  });

  it('opens only authenticated ports to everyone for a machine behind a home router', () => {
    const server = bare(1, { sshAddress: '203.0.113.1', networks: ['203.0.113.1/32'], firewall: ufw });
    assert.deepEqual(firewallCommands(server, factsOf([server, home(2)])), [
      'ufw allow 2377/tcp',
      'ufw allow 51840,51841,51842/udp',
      'ufw allow 80,443/tcp',
    ]);
  });

  it('does the same if ssh reaches that machine through its router, whose address may change', () => {
    const server = { ...rented(1), firewall: ufw };
    const commandsFor = (network: Network) =>
      planOf(factsOf([server, cloud(2)]), network, { opensPorts: true }).openings[0]!.commands;
    assert.ok(commandsFor(() => false).includes('ufw allow 51840,51841,51842/udp'));
    assert.ok(!commandsFor(({ to }) => to === 'h2').includes('ufw allow 51840,51841,51842/udp'));
  });
});

describe('the facts of shoal setup', () => {
  const parse = (...lines: string[]) =>
    parseFacts(lines.join('\n'), { name: 'h1', sshAddress: undefined }, 0);

  it('leaves out the addresses of containers’ bridges', () => {
    const links = [
      'link 2: eth0    inet 10.0.0.11/16 brd 10.0.255.255 scope global',
      'link 3: docker0    inet 172.17.0.1/16 scope global',
    ];
    assert.deepEqual(parse('Welcome!', ...links).networks, ['10.0.0.11/16']);
  });

  const [drbd, wireguard] = ['module /drbd.ko', 'module /wireguard.ko'];
  const ubuntu = (kernel: string) => ['system ubuntu', 'release 24.04', `kernel ${kernel}`];
  const debian = ['system debian', 'release 12', 'kernel 6.1.0-59-cloud-amd64'];
  const kernels: [string, string[], RegExp][] = [
    [
      'Ubuntu’s base modules',
      [...ubuntu('6.8.0-51-generic'), wireguard],
      /^h1: it can’t keep copies .* kernel 6.8.0-51-generic has no DRBD.* linux-modules-extra-6.8.0-51-generic linux-image-extra-virtual$/,
    ],
    ['Ubuntu on AWS', [...ubuntu('6.8.0-1021-aws'), wireguard], / linux-modules-extra-aws$/],
    ['Debian’s cloud kernel', [...debian, drbd, wireguard], /^$/],
    ['a built-in DRBD', [...debian, 'drbd version: 8.4.11 (api:1/proto:86-101)', wireguard], /^$/],
    ['no WireGuard', [...debian, drbd], /has no WireGuard/],
    ['the modules of DRBD 9', [...debian, drbd, 'module /drbd_transport_tcp.ko', wireguard], /has DRBD 9/],
    [
      'a loaded DRBD 9',
      [...debian, drbd, wireguard, 'drbd version: 9.3.0 (compat 8.4)'],
      /boot the previous kernel/,
    ],
  ];
  for (const [what, lines, expected] of kernels)
    it(`lets the plan say whether a kernel can keep replicated volumes: ${what}`, () => {
      const { kernelFault, has } = parse(...lines);
      const { faults, notes } = planOf(factsOf([bare(1, { kernelFault })]));
      assert.deepEqual([faults, has.includes('kernel-wireguard')], [[], lines.includes(wireguard)]);
      assert.match(notes.filter((note) => note.startsWith('h1:')).join(), expected);
    });

  it('treats packages whose installation was interrupted as missing', () => {
    const { dockerVersion, shoal } = parse(
      'docker Docker version 26.1.5+dfsg1, build 411e817',
      'package docker.io unpacked 26.1.5+dfsg1-9',
      'package shoal half-configured 0.4.0',
    );
    assert.deepEqual([dockerVersion, shoal], [undefined, { version: '0.4.0', isComplete: false }]);
  });
});
