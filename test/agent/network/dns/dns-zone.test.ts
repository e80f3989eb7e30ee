import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type { DesiredDataPlane, DesiredService } from '../../../../agent/network/desired-state.ts';
import { type Answer, DnsZone, type QuestionType } from '../../../../agent/network/dns/dns-zone.ts';
import { desired, endpoint, network, service } from '../desired-objects.ts';

const front = 'net4097';
const back = 'net4098';
const probe = { networkId: front, address: '10.60.1.90' };
/** A standalone container on the network. */
const stranger = { networkId: front, address: '10.60.1.200' };
const outsider = { networkId: back, address: '10.60.2.90' };

const web = service('app_web', {
  networks: [{ networkId: front, virtualAddresses: ['10.60.1.2', 'fd00:1::2'], aliases: ['web', 'Shop'] }],
  ports: [{ name: 'http', protocol: 'tcp', targetPort: 80, publishedPort: 8080 }],
  endpoints: [
    endpoint(front, '10.60.1.11,fd00:1::11', { taskId: 'a1', name: 'app_web.1', slot: 1, hostname: 'h1' }),
    endpoint(front, '10.60.1.12', {
      taskId: 'a2',
      name: 'app_web.2',
      slot: 2,
      hostname: 'h2',
      names: ['0123456789ab', 'Shop-2'],
    }),
    endpoint(front, '10.60.1.13', {
      taskId: 'a3',
      name: 'app_web.3',
      slot: 3,
      hostname: 'h2',
      isDraining: true,
    }),
  ],
});
const db = service('db.main', {
  networks: [{ networkId: back, virtualAddresses: [], aliases: [] }],
  endpoints: [endpoint(back, '10.60.2.21', { taskId: 'd1', name: 'db.main.1' })],
});
const probes = service('probe', {
  networks: [
    { networkId: front, virtualAddresses: ['10.60.1.9'], aliases: [] },
    { networkId: back, virtualAddresses: ['10.60.2.9'], aliases: [] },
  ],
  endpoints: [
    endpoint(front, '10.60.1.90', {
      taskId: 'p1',
      name: 'probe.1',
      addresses: { [front]: ['10.60.1.90'], [back]: ['10.60.2.91'] },
    }),
  ],
});
const state = desired([network(4097), network(4098)], [web, db, probes]);

function namesOf(from: DesiredDataPlane): DnsZone {
  const names = new DnsZone();
  names.follow(from);
  return names;
}

/** Formats an answer as its sorted addresses or targets, or as its kind when it has no records. */
function line(answer: Answer): string {
  if (answer.kind !== 'records') return answer.kind;
  return answer.records
    .map((record) =>
      record.type === 'SRV'
        ? `${record.target}:${record.port}`
        : record.type === 'PTR'
          ? record.target
          : record.address,
    )
    .sort()
    .join(' ');
}

function ask(from: DesiredDataPlane, name: string, type: QuestionType = 'A', asker = probe): string {
  return line(namesOf(from).answer({ name, type }, asker));
}

describe('the DNS names of a network', () => {
  const table: readonly [what: string, name: string, type: QuestionType, answer: string][] = [
    ['a service', 'app_web', 'A', '10.60.1.2'],
    ['in IPv6', 'app_web', 'AAAA', 'fd00:1::2'],
    ['an alias, in any letters', 'SHOP', 'A', '10.60.1.2'],
    ['with the root’s dot', 'web.', 'A', '10.60.1.2'],
    ['of a type it has none of', 'web', 'MX', 'none'],
    ['of a type that only upstream servers have', 'web', 'other', 'foreign'],
    ['followed by its network', 'web.network-4097', 'A', '10.60.1.2'],
    ['its tasks, followed by the network', 'tasks.web.network-4097', 'AAAA', 'fd00:1::11'],
    ['followed by a network that it is not on', 'web.network-4098', 'A', 'foreign'],
    ['on two networks, of which the first answers', 'probe', 'A', '10.60.1.9'],
    ['on the second of them', 'probe.network-4098', 'A', '10.60.2.9'],
    ['a task by its container’s id', '0123456789ab', 'A', '10.60.1.12'],
    ['a task by its container’s host name', 'shop-2.network-4097', 'A', '10.60.1.12'],
    ['in IPv6 where it has none', 'db.main', 'AAAA', 'none'],
    ['without a virtual address', 'db.main', 'A', '10.60.2.21'],
    ['its tasks, less those that are to stop', 'tasks.web', 'A', '10.60.1.11 10.60.1.12'],
    ['its tasks by the whole name', 'tasks.app_web', 'AAAA', 'fd00:1::11'],
    ['a task by its slot', 'web.2', 'A', '10.60.1.12'],
    ['by slot and id', 'app_web.2.a2', 'A', '10.60.1.12'],
    ['of a name with a dot', 'db.main.1', 'A', '10.60.2.21'],
    ['those on a host', 'web.h1', 'A', '10.60.1.11'],
    ['a slot that is draining', 'web.3', 'A', 'foreign'],
    ['a slot that is not', 'web.7', 'A', 'foreign'],
    ['SRV by the port’s name', '_http._tcp.web', 'SRV', 'app_web.1.a1:80 app_web.2.a2:80'],
    ['SRV by its number', '_80._tcp.web', 'SRV', 'app_web.1.a1:80 app_web.2.a2:80'],
    ['SRV by a number that is not published', '_5432._tcp.db.main', 'SRV', 'db.main.1.d1:5432'],
    ['SRV by a name that nothing has', '_smtp._tcp.web', 'SRV', 'foreign'],
    ['SRV of a port out of range', '_70000._tcp.web', 'SRV', 'foreign'],
    ['SRV asked as an address', '_http._tcp.web', 'A', 'foreign'],
    ['PTR of a task', '12.1.60.10.in-addr.arpa', 'PTR', 'app_web.2.a2.network-4097'],
    ['PTR of a service', '2.1.60.10.in-addr.arpa', 'PTR', 'app_web'],
    ['PTR in IPv6', `1.1.${'0.'.repeat(22)}1.0.0.0.0.0.d.f.ip6.arpa`, 'PTR', 'app_web.1.a1.network-4097'],
    ['PTR of an address that is nobody’s', '77.1.60.10.in-addr.arpa', 'PTR', 'foreign'],
    ['a reverse name asked as an address', '12.1.60.10.in-addr.arpa', 'A', 'foreign'],
    ['a name of the world', 'example.com', 'A', 'foreign'],
    ['tasks of nothing', 'tasks.example', 'A', 'foreign'],
  ];
  for (const [what, name, type, answer] of table) {
    it(`${what}: ${type} ${name}`, () => assert.equal(ask(state, name, type), answer));
  }

  it('resolve on all networks of a querying task, but only on the query’s network for other containers', () => {
    assert.equal(ask(state, 'db.main', 'A', probe), '10.60.2.21');
    assert.equal(ask(state, 'db.main', 'A', stranger), 'foreign');
    assert.equal(ask(state, 'web', 'A', outsider), 'foreign');
    assert.equal(ask(state, '12.1.60.10.in-addr.arpa', 'PTR', outsider), 'foreign');
    assert.equal(ask(state, '_http._tcp.web', 'SRV', outsider), 'foreign');
  });

  it('resolve on all networks of a starting task, even when the query arrives on the ingress network', () => {
    const names = namesOf(desired([network(4096, { isIngress: true }), ...state.networks], state.services));
    const starting = { networkId: 'net4096', address: '10.60.0.7' };
    const addresses = { net4096: [starting.address], [front]: ['10.60.1.7'], [back]: ['10.60.2.7'] };
    const both = () => ['web', 'db.main'].map((name) => line(names.answer({ name, type: 'A' }, starting)));
    names.setContainers('tasks', [{ addresses, nameservers: [] }]);
    assert.deepEqual(both(), ['10.60.1.2', '10.60.2.21']);
    names.setContainers('tasks', []);
    assert.deepEqual(both(), ['foreign', 'foreign']);
  });

  it('a service’s name resolves to the querying task when that task has a health check and the service has no endpoints', () => {
    const own = (services: DesiredService[], checkedServiceId: string) => {
      const names = namesOf(desired(state.networks, services));
      names.setContainers('tasks', [
        { addresses: { [front]: [stranger.address] }, nameservers: [], checkedServiceId },
      ]);
      return line(names.answer({ name: 'web', type: 'A' }, stranger));
    };
    assert.equal(own([{ ...web, endpoints: [] }], web.id), stranger.address);
    assert.equal(own([web], web.id), '10.60.1.2');
    assert.equal(own([{ ...web, endpoints: [] }], db.id), '10.60.1.2');
  });

  it('have an IPv6 address from a later network when the first one has none, unless the later one is internal', () => {
    const second = { networkId: back, virtualAddresses: ['10.60.2.9', 'fd00:2::9'], aliases: [] };
    const services = [{ ...probes, networks: [probes.networks[0]!, second] }];
    const subnets = ['10.60.2.0/24', 'fd00:2::/64'];
    const mixed = desired([network(4097), network(4098, { subnets })], services);
    assert.equal(ask(mixed, 'probe', 'A'), '10.60.1.9');
    assert.equal(ask(mixed, 'probe', 'AAAA'), 'fd00:2::9');
    assert.equal(ask(mixed, 'probe', 'AAAA', stranger), 'none');
    const internal = desired([network(4097), network(4098, { subnets, isInternal: true })], services);
    assert.equal(ask(internal, 'probe', 'AAAA'), 'none');
  });

  for (const [what, networks, nameservers, expected] of [
    ['has no servers of its own', [front], [], 'host'],
    ['has servers of its own', [front], ['10.60.1.254', '127.0.0.1', '192.0.2.53'], ['192.0.2.53']],
    ['is on an internal network only', [back], ['192.0.2.53'], []],
    ['is on an internal network and another one', [back, front], [], 'host'],
  ] as const) {
    it(`are forwarded to ${JSON.stringify(expected)} when they are external and the client ${what}`, () => {
      const names = namesOf(desired([network(4097), network(4098, { isInternal: true })], []));
      const addresses = Object.fromEntries(networks.map((id) => [id, ['10.0.0.7']]));
      names.setContainers('others', [{ addresses, nameservers }]);
      assert.deepEqual(names.upstreamsOf({ networkId: networks[0], address: '10.0.0.7' }), expected);
    });
  }

  it('don’t include the ingress network, which all services with published ports share', () => {
    const both = { ...web, networks: [...web.networks, { ...web.networks[0]!, networkId: back }] };
    const published = desired([network(4097), network(4098, { isIngress: true })], [both, probes, db]);
    assert.equal(ask(published, 'web', 'A', probe), '10.60.1.2');
    assert.equal(ask(published, 'db.main', 'A', probe), 'foreign');
    assert.equal(ask(published, 'web', 'A', outsider), 'foreign');
    assert.equal(ask(published, '21.2.60.10.in-addr.arpa', 'PTR', probe), 'foreign');
  });

  it('include the names of standalone containers', () => {
    const containers = [{ names: ['plain', 'Nick'], addresses: ['10.60.1.201', 'fd00:1::201'] }];
    const before = { ...state, networks: [network(4097, { containers }), network(4098)] };
    assert.equal(ask(before, 'plain'), '10.60.1.201');
    assert.equal(ask(before, 'nick', 'AAAA', stranger), 'fd00:1::201');
    assert.equal(ask(before, 'plain', 'A', outsider), 'foreign');
    const names = namesOf(before);
    names.follow(state);
    assert.equal(line(names.answer({ name: 'plain', type: 'A' }, probe)), 'foreign');
  });

  it('depend only on the final state, whatever the sequence of updates', async () => {
    const address = fc.integer({ min: 1, max: 4 });
    const someService = fc
      .record({
        id: fc.integer({ min: 0, max: 2 }),
        name: fc.constantFrom('a', 'b', 'c'),
        alias: fc.constantFrom('x', 'a'),
        vip: address,
        task: address,
        net: fc.constantFrom(front, back),
      })
      .map(
        ({ id, name, alias, vip, task, net }): DesiredService =>
          service(name, {
            id: `id${id}`,
            networks: [{ networkId: net, virtualAddresses: [`10.0.0.${id * 8 + vip}`], aliases: [alias] }],
            endpoints: [endpoint(net, `10.0.1.${id * 8 + task}`, { taskId: `t${id}` })],
          }),
      );
    const someState = fc.uniqueArray(someService, { selector: ({ id }) => id, maxLength: 3 });
    const questions = ['a', 'b', 'c', 'x', 'tasks.a', 'tasks.x', 'a.1'].map(
      (name) => ({ name, type: 'A' }) as const,
    );
    const reverse = Array.from({ length: 32 }, (_, at) => [
      `${at}.0.0.10.in-addr.arpa`,
      `${at}.1.0.10.in-addr.arpa`,
    ]).flat();
    await fc.assert(
      fc.property(fc.array(someState, { minLength: 1, maxLength: 5 }), (states) => {
        const following = new DnsZone();
        for (const services of states) following.follow(desired([network(4097)], services));
        const fresh = namesOf(desired([network(4097)], states.at(-1)!));
        for (const question of [...questions, ...reverse.map((name) => ({ name, type: 'PTR' }) as const)]) {
          for (const asker of [stranger, outsider]) {
            assert.equal(
              line(following.answer(question, asker)),
              line(fresh.answer(question, asker)),
              question.name,
            );
          }
        }
      }),
      { numRuns: 60 },
    );
  });
});

describe('name resolution on a network that stacks share', () => {
  // The shared network `front` is searched before the network `back`, which belongs only to the stack `blog`.
  const member = (name: string, number: number, on: string[], more: Partial<DesiredService> = {}) => {
    const [alias = '', stack = ''] = name.split('_').reverse();
    const at = (networkId: string, offset: number) =>
      `10.60.${networkId === front ? 1 : 2}.${number + offset}`;
    const addresses = Object.fromEntries(on.map((id) => [id, [at(id, 100)]]));
    return service(name, {
      stack,
      networks: on.map((networkId) => ({
        networkId,
        virtualAddresses: [at(networkId, 0)],
        aliases: [alias],
      })),
      endpoints: [
        endpoint(front, '', {
          taskId: `t${number}`,
          name: `${name}.1`,
          slot: number,
          addresses,
          names: [`host-${alias}`],
        }),
      ],
      ...more,
    });
  };
  const shared = desired(
    [network(4097), network(4098)],
    [
      member('blog_web', 1, [front, back]),
      member('blog_db', 2, [back]),
      member('blog_cache', 3, [front], { endpoints: [] }),
      member('app_web', 4, [front]),
      member('app_db', 5, [front]),
      member('app_cache', 6, [front]),
      member('app_exporter', 7, [front]),
      member('app_api', 8, [front]),
      member('exporter', 9, [front]),
    ],
  );
  const askers = { blog: '10.60.1.101', app: '10.60.1.104', 'no stack': '10.60.1.109' };
  const table: readonly [asker: keyof typeof askers, name: string, answer: string, type?: QuestionType][] = [
    ['blog', 'web', '10.60.1.1'],
    ['app', 'web', '10.60.1.4'],
    ['no stack', 'web', '10.60.1.1 10.60.1.4'],
    ['blog', 'db', '10.60.2.2'],
    ['blog', 'tasks.db', '10.60.2.102'],
    ['blog', '_80._tcp.db', 'blog_db.1.t2:80', 'SRV'],
    ['blog', 'host-db', '10.60.2.102'],
    ['blog', 'db.5', 'foreign'],
    ['blog', 'tasks.cache', 'none'],
    ['blog', 'web.network-4097', '10.60.1.1'],
    ['blog', 'db.network-4097', '10.60.1.5'],
    ['blog', 'app_db', '10.60.1.5'],
    ['blog', 'api', '10.60.1.8'],
    ['blog', 'exporter', '10.60.1.9'],
    ['no stack', 'tasks.exporter', '10.60.1.109'],
    ['app', 'exporter', '10.60.1.7'],
  ];
  for (const [asker, name, answer, type = 'A'] of table) {
    it(`answers ${name} for a task of ${asker} with ${answer}`, () => {
      assert.equal(ask(shared, name, type, { networkId: front, address: askers[asker] }), answer);
    });
  }

  it('knows the stack of a task that is not healthy yet, on any network that the task sends its query from', () => {
    const names = namesOf(shared);
    const addresses = { [front]: ['10.60.1.50'], [back]: ['10.60.2.50'] };
    names.setContainers('tasks', [{ addresses, nameservers: [], stack: 'blog' }]);
    for (const [networkId, [address = '']] of Object.entries(addresses))
      assert.equal(line(names.answer({ name: 'db', type: 'A' }, { networkId, address })), '10.60.2.2');
  });
});
