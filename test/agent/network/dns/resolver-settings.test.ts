import assert from 'node:assert/strict';
import {
  engineConfigPath,
  engineSettings,
  overridden,
  ownResolvConf,
  parseResolvConf,
} from '../../../../agent/network/dns/resolver-settings.ts';

const host = parseResolvConf(
  '# nameserver 192.0.2.9\nnameserver 192.0.2.1\r\n nameserver\t192.0.2.2\ndomain old\nsearch a b\noptions edns0\noptions ndots:2\nsearch\n',
);

describe('the resolver settings of a container', () => {
  it('come from the host’s resolv.conf, in which the last search list wins and options accumulate', () => {
    const options = ['edns0', 'ndots:2'];
    assert.deepEqual(host, { nameservers: ['192.0.2.1', '192.0.2.2'], search: ['a', 'b'], options });
  });

  for (const [what, commandLine, config, expected] of [
    ['nothing', ['dockerd'], '', {}],
    ['a file that is being edited', ['dockerd'], '{ "dns": [', {}],
    ['servers in its file', ['dockerd'], '{ "dns": ["192.0.2.53"] }', { nameservers: ['192.0.2.53'] }],
    [
      'domains and options in its file',
      [],
      '{"dns-search":["c"],"dns-opts":["rotate"]}',
      { search: ['c'], options: ['rotate'] },
    ],
    [
      'flags',
      ['dockerd', '--dns', '::1', '--dns=::2,::3', '--dns-search=c'],
      '{}',
      { nameservers: ['::1', '::2', '::3'], search: ['c'] },
    ],
  ] as const) {
    it(`replace only the matching lists of the host when the engine has ${what}`, () => {
      assert.deepEqual(overridden(host, engineSettings(commandLine, config)), { ...host, ...expected });
    });
  }

  it('are read from the file that the engine’s command line names', () => {
    assert.equal(engineConfigPath(['dockerd', '--config-file=/srv/engine.json']), '/srv/engine.json');
    assert.equal(engineConfigPath(['dockerd']), '/etc/docker/daemon.json');
  });

  it('require the agent to write a resolv.conf only when the ndots option is set', () => {
    assert.equal(ownResolvConf(host)?.text, 'nameserver 127.0.0.11\nsearch a b\noptions edns0 ndots:2\n');
    assert.equal(
      ownResolvConf({ ...host, search: ['.'] })?.text,
      'nameserver 127.0.0.11\noptions edns0 ndots:2\n',
    );
    assert.equal(ownResolvConf({ ...host, options: ['edns0'] }), undefined);
  });
});
