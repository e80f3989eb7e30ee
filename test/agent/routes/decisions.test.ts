import assert from 'node:assert/strict';
import type { DispatcherClient } from '../../../agent/dispatcher-client.ts';
import { inBatches, mapCommands, serverCommands } from '../../../agent/routes/haproxy-commands.ts';
import { routeTableOf } from '../../../agent/routes/route-table.ts';
import { RoutesWatch } from '../../../agent/routes/routes-watch.ts';
import { withRoutesUpdate } from '../../../agent/routes/served-state.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { endpoint, service, stateOf } from './states.ts';

describe('the table of routes', () => {
  for (const [title, endpoints, expected] of [
    ['has the IPv4 address', [endpoint('fd00::2,10.0.0.2')], { '10.0.0.2:80': 1 }],
    ['leaves out draining tasks', [endpoint('10.0.0.2', { is_draining: true })], {}],
    ['leaves out invalid addresses', [endpoint('10.0.0.2; help'), endpoint('')], {}],
    [
      'has the port of an older task',
      [endpoint('10.0.0.2', { route_ports: { 'a.test': 81 } })],
      { '10.0.0.2:81': 1 },
    ],
    ['leaves out an invalid port', [endpoint('10.0.0.2', { route_ports: { 'a.test': 70_000 } })], {}],
    [
      'scales weights to 1..256',
      [1, 5_000, 10_000].map((weight, index) => endpoint(`10.0.0.${index}`, { weight })),
      { '10.0.0.0:80': 1, '10.0.0.1:80': 128, '10.0.0.2:80': 256 },
    ],
  ] as const) {
    it(title, () => {
      const { backends } = routeTableOf(stateOf([service('a', 'a.test=80', ...endpoints)]));
      assert.deepEqual(Object.fromEntries(backends[0]!.servers), expected);
    });
  }

  it('skips an invalid route, and reports a route that two services claim', () => {
    const { backends, problems } = routeTableOf(
      stateOf([service('b', 'A.test=80,b.test=80'), service('a', 'x y=1,a.test=80')]),
    );
    assert.deepEqual(
      backends.map(({ route, service }) => `${route} ${service}`),
      ['a.test a', 'b.test b'],
    );
    assert.deepEqual(
      problems.map(({ host }) => host),
      ['a.test'],
    );
  });
});

describe('updates of Routes/Watch', () => {
  const block = (label: string) => `-----BEGIN ${label}-----\nAAAA\n-----END ${label}-----\n`;
  const pem = block('CERTIFICATE') + block('EC PRIVATE KEY');
  const before = withRoutesUpdate(undefined, {
    serves: true,
    certificates: [{ id: 'a', pem, hosts: ['a.test'] }],
  });
  const b = { id: 'b', pem, hosts: ['b.test'] };

  for (const [update, ids] of [
    [{ certificates: [b] }, ['a', 'b']],
    [{ certificates: [b], complete: true }, ['b']],
    [{ certificates: [b], removed_certificates: ['a'] }, ['b']],
    [{ certificates: [b], serves: false }, []],
  ] as [object, string[]][]) {
    it(`result in the certificates [${ids}] when the update contains ${Object.keys(update)}`, () => {
      assert.deepEqual(
        withRoutesUpdate(before, { serves: true, ...update }).certificates.map(({ id }) => id),
        ids,
      );
    });
  }

  it('are stripped of all text that HAProxy would interpret', () => {
    const state = withRoutesUpdate(undefined, {
      serves: true,
      certificates: [
        {
          id: '../a',
          pem: `\n\nhelp\n${pem.replace('AAAA', 'AA\r\n\nAA')}`,
          hosts: ['a.test', 'a*.test', 'b c', 'B.test'],
        },
      ],
      challenges: [
        ['t', 't.k'],
        ['a b', 'k'],
        ['u', 'k;help'],
        ['', 'k'],
      ].map(([token = '', key_authorization = '']) => ({ token, key_authorization })),
      trusted_proxies: ['10.0.0.0/8', '10.0.0.0/8\nhelp', 'proxy.test'],
    });
    const [{ name, ...entry }] = state.certificates[0]!.entries as [
      (typeof state.certificates)[0]['entries'][0],
    ];
    assert.match(name, /^[0-9a-f]+$/);
    assert.deepEqual(
      [entry, state.challenges, state.trustedProxies],
      [{ pem, hosts: ['a.test'] }, [['t', 't.k']], ['10.0.0.0/8']],
    );
  });

  it('are requested only while there is a session and a route', () => {
    let open = 0;
    const openStream = () => {
      open++;
      return { send() {}, cancel: () => open-- };
    };
    const client = { openStream } as unknown as DispatcherClient;
    const watch = new RoutesWatch(
      { connect() {}, receive() {} },
      { clock: new VirtualClock(), log: silentLog },
    );
    const steps = [
      () => watch.connect(client, 'shoal'),
      () => watch.setWanted(true),
      () => watch.disconnect(),
      () => watch.connect(client, 'shoal'),
      () => watch.setWanted(false),
    ];
    const counts = steps.map((step) => {
      step();
      return open;
    });
    assert.deepEqual(counts, [0, 1, 0, 1, 0]);
  });
});

describe("commands for HAProxy's socket", () => {
  const [example] = routeTableOf(stateOf([service('a', 'a.test=80')])).backends;
  const backend = (name: string, servers: Map<string, number>) => ({ ...example!, name, servers });

  it('enable new tasks before disabling old tasks, and leave the removal of a route to the next reload', () => {
    const on = { weight: 1, isEnabled: true };
    const actual = new Map([
      ['a/old', on],
      ['a/same', on],
      ['a/back', { weight: 2, isEnabled: false }],
      ['gone/x', on],
    ]);
    const servers = new Map([
      ['same', 1],
      ['back', 3],
      ['new', 1],
    ]);
    const { commands, disabled } = serverCommands(actual, [backend('a', servers)]);
    assert.deepEqual(
      commands.map(({ text }) => text.split(' ', 3).join(' ')),
      [
        'set weight a/back',
        'add server a/new',
        'enable health a/new',
        'enable server a/back',
        'enable server a/new',
        'disable server a/old',
      ],
    );
    assert.deepEqual(disabled, ['a/old', 'gone/x']);
  });

  it('are batched in order into a few lines when a task is added to 1,000 routes, and a failure in a batch is detected', () => {
    const servers = new Map([['10.0.0.9:80', 1]]);
    const backends = Array.from({ length: 1_000 }, (_, at) => backend(`b${at}`, servers));
    const { commands } = serverCommands(new Map(), backends);
    const batches = inBatches(commands);
    assert.ok(batches.length < 33 && batches.every(({ text }) => text.length <= 8_000));
    assert.deepEqual(
      batches.flatMap(({ text }) => text.split(';')),
      commands.map(({ text }) => text),
    );
    assert.match('New server registered.\n\n\nNew server registered.\n\n\n', batches[0]!.success!);
    assert.doesNotMatch('New server registered.\n\n\nNo such server.\n\n', batches[0]!.success!);
  });

  it('change only the entries of a map that differ', () => {
    const commands = mapCommands(
      'm',
      '0x1 a 1\n0x2 b 1\n0x3 c 1\n\n',
      new Map([
        ['a', '1'],
        ['b', '2'],
        ['d', '1'],
      ]),
    );
    assert.deepEqual(
      commands.map(({ text }) => text),
      ['set map m b 2', 'add map m d 1', 'del map m c'],
    );
  });
});
