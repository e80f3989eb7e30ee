/** Tests the parsers of flag values, with tables of inputs and expected results. */
import assert from 'node:assert/strict';
import { parseMount } from '../../../cli/flags/mount-parser.ts';
import {
  parseBytes,
  parseCount,
  parseCpus,
  parseDuration,
  parseFields,
  parseFileReference,
  parseGenericResource,
  parseLabels,
  parseNetwork,
  parsePublish,
  parseRatio,
  parseUlimit,
  parseWords,
} from '../../../cli/flags/value-parsers.ts';
import { UsageError } from '../../../cli/usage-error.ts';

/** Defines one test for each row. A row without an expected value must be refused. */
function table<T>(name: string, read: (text: string) => T, rows: [string, T?][]): void {
  describe(name, () => {
    for (const [text, meaning] of rows) {
      it(meaning === undefined ? `refuses ${JSON.stringify(text)}` : `reads ${JSON.stringify(text)}`, () => {
        if (meaning === undefined) assert.throws(() => read(text), UsageError);
        else assert.deepEqual(read(text), meaning);
      });
    }
  });
}

describe('cli: values of flags', () => {
  it('parses durations, sizes, CPUs and command lines, and names the flag in errors', () => {
    assert.equal(parseDuration('1m30s', '--x'), 90e9);
    assert.equal(parseBytes('512Mi', '--x'), 512 * 2 ** 20);
    assert.equal(parseCpus('0.5', '--x'), 5e8);
    assert.deepEqual(parseWords('a "b c"', '--x'), ['a', 'b c']);
    assert.equal(parseBytes('1e9', '--x'), 1e9);
    assert.equal(parseCpus('1/2', '--x'), 5e8);
    assert.deepEqual(
      ['010', '1_000', '0x10'].map((text) => parseCount(text, '--x')),
      [10, 1000, 16],
    );
    for (const read of [parseDuration, parseBytes, parseCpus, parseWords]) {
      assert.throws(
        () => read('"1x', '--x'),
        (error) => error instanceof UsageError && error.message.startsWith('--x: '),
      );
    }
  });

  table('ratios', (text) => parseRatio(text, '--x'), [['0', 0], ['0.25', 0.25], ['1', 1], ['1.1'], ['x']]);

  table('ports', parsePublish, [
    ['1-65535:1-65535'],
    ['80', [{ Protocol: 'tcp', TargetPort: 80, PublishMode: 'ingress' }]],
    ['8080:80', [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' }]],
    ['53:53/udp', [{ Protocol: 'udp', TargetPort: 53, PublishedPort: 53, PublishMode: 'ingress' }]],
    [
      '8080-8081:80-81',
      [
        { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' },
        { Protocol: 'tcp', TargetPort: 81, PublishedPort: 8081, PublishMode: 'ingress' },
      ],
    ],
    [
      'mode=host,target=80,published=8080,protocol=tcp',
      [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'host' }],
    ],
    [
      '8080-8081:80',
      [
        { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' },
        { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8081, PublishMode: 'ingress' },
      ],
    ],
    ['127.0.0.1::80', [{ Protocol: 'tcp', TargetPort: 80, PublishMode: 'ingress', HostIP: '127.0.0.1' }]],
    [
      'mode=host,target=80,host_ip=[::1]',
      [{ Protocol: 'tcp', TargetPort: 80, PublishMode: 'host', HostIP: '::1' }],
    ],
    ['localhost:8080:80'],
    ['target=80,host_ip='],
    ['8080-8082:80-81'],
    ['0'],
    ['65536'],
    ['80/icmp'],
    ['published=80'],
    ['target=80,bogus=1'],
    ['target=80,mode=bridge'],
  ]);

  table('mounts', parseMount, [
    ['source=data,target=/data', { Type: 'volume', Source: 'data', Target: '/data' }],
    ['type=bind,src=/a,dst=/b,ro', { Type: 'bind', Source: '/a', Target: '/b', ReadOnly: true }],
    ['type=bind,src=/a,dst=/b,readonly=false', { Type: 'bind', Source: '/a', Target: '/b', ReadOnly: false }],
    [
      'type=volume,"source=a,b",target=/b,volume-nocopy,volume-label=x=y,volume-driver=nfs,volume-opt=o=addr',
      {
        Type: 'volume',
        Source: 'a,b',
        Target: '/b',
        VolumeOptions: {
          NoCopy: true,
          Labels: { x: 'y' },
          DriverConfig: { Name: 'nfs', Options: { o: 'addr' } },
        },
      },
    ],
    [
      'type=tmpfs,target=/t,tmpfs-size=1m,tmpfs-mode=1777',
      { Type: 'tmpfs', Target: '/t', TmpfsOptions: { SizeBytes: 2 ** 20, Mode: 0o1777 } },
    ],
    ['TYPE=Bind,Source=/a,Target=/b', { Type: 'bind', Source: '/a', Target: '/b' }],
    ['source=a,target=/b,"volume-nocopy'],
    ['type=bind,source=/a,target=/b,bind-recursive=writable'],
    ['type=bind,target=/b'],
    ['source=a'],
    ['type=tmpfs,source=a,target=/t'],
    ['type=volume,target=/t,tmpfs-size=1m'],
    ['type=bind,source=/a,target=/b,volume-nocopy'],
    ['type=disk,target=/t'],
    ['target=/t,readonly=perhaps'],
    ['target=/t,colour=red'],
  ]);

  table('secrets and configs', (text) => parseFileReference(text, '--secret'), [
    ['word', { source: 'word', File: { Name: 'word', UID: '0', GID: '0', Mode: 0o444 } }],
    [
      'source=word,target=/etc/word,uid=5,gid=6,mode=0400',
      { source: 'word', File: { Name: '/etc/word', UID: '5', GID: '6', Mode: 0o400 } },
    ],
    ['src=word', { source: 'word', File: { Name: 'word', UID: '0', GID: '0', Mode: 0o444 } }],
    ['target=x'],
    ['source=a,mode=999'],
    ['source=a,colour=red'],
  ]);

  table('networks', parseNetwork, [
    ['back', { Target: 'back' }],
    ['name=back,alias=a,alias=b', { Target: 'back', Aliases: ['a', 'b'] }],
    ['name=back,driver-opt=a=b', { Target: 'back', DriverOpts: { a: 'b' } }],
    ['alias=a'],
    ['name=back,colour=red'],
  ]);

  table('ulimits', parseUlimit, [
    ['nofile=1024', { Name: 'nofile', Soft: 1024, Hard: 1024 }],
    ['nofile=1024:2048', { Name: 'nofile', Soft: 1024, Hard: 2048 }],
    ['memlock=-1:-1', { Name: 'memlock', Soft: -1, Hard: -1 }],
    ['nofile=2048:1024'],
    ['files=1'],
    ['nofile'],
  ]);

  table('generic resources', (text) => parseGenericResource(text), [
    ['gpu=2', { DiscreteResourceSpec: { Kind: 'gpu', Value: 2 } }],
    ['gpu=UUID1', { NamedResourceSpec: { Kind: 'gpu', Value: 'UUID1' } }],
    ['gpu'],
    ['gpu=99999999999999999999'],
  ]);

  it('a field keeps quoted commas and any text after a second =', () => {
    assert.deepEqual(parseFields('a=1,"b=2,3",c=d=e,flag'), [
      ['a', '1'],
      ['b', '2,3'],
      ['c', 'd=e'],
      ['flag', 'true'],
    ]);
  });

  it('labels may have no value, or a value that contains =', () => {
    assert.deepEqual(parseLabels(['a', 'b=', 'c=d=e']), { a: '', b: '', c: 'd=e' });
  });
});
