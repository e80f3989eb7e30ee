import assert from 'node:assert/strict';
import { join } from 'node:path';
import { ProjectFolder } from '../compose/project-folder.ts';
import { RoutedCluster } from './routed-cluster.ts';

const warning =
  /an update can fail requests with 503.* grace period of 1m10s, but requests wait only 30s\. (\w+)/;

describe('cli: a stop grace period above the wait of routes', () => {
  let cluster: RoutedCluster;
  before(async () => {
    cluster = await RoutedCluster.start();
  });
  after(() => cluster.stacks.close());

  const adviceOf = async (...words: string[]) => {
    const { status, stdout, stderr } = await cluster.shoal(...words);
    assert.equal(status, 0, stderr);
    if (/503/.test(stdout + stderr)) return warning.exec(stdout + stderr)![1];
    return undefined;
  };
  const long = '--stop-grace-period 70s';

  for (const [at, [flags, advice]] of [
    ['--replicas 1', undefined],
    ['--stop-grace-period 30s', undefined],
    [long, 'Use'],
    [`${long} --route-wait 100s`, undefined],
    [`${long} --route-wait 0`, undefined],
    [`${long} --update-order start-first`, undefined],
    [`${long} --update-order start-first --mount source=data,target=/data`, 'Shorten'],
    [`${long} --replicas 2`, undefined],
    [`${long} --replicas 2 --update-parallelism 0`, 'Use'],
    [`${long} --mode global --constraint node.hostname==h1`, 'Use'],
  ].entries()) {
    it(`is ${advice ? 'a' : 'no'} warning with ${flags}`, async () => {
      const words = [
        '-d',
        '--no-resolve-image',
        '--name',
        `s${at}`,
        '--route',
        `s${at}.test=80`,
        ...flags!.split(' '),
      ];
      assert.equal(await adviceOf('service', 'create', ...words, 'web'), advice);
    });
  }

  it('is a warning of `service update` and `stack deploy`, except for redirects', async () => {
    const update = ['service', 'update', '-d', '--no-resolve-image'];
    assert.equal(await adviceOf(...update, ...long.split(' '), 's0'), 'Use');
    assert.equal(await adviceOf(...update, '--route-add', 's0.test=https://s1.test', 's0'), undefined);
    const web = {
      image: 'web',
      stop_grace_period: '70s',
      deploy: { labels: { 'shoal.route': 'web.test=80' }, update_config: { order: 'stop-first' } },
    };
    const project = new ProjectFolder('slow', { 'compose.yaml': { services: { web } } });
    const deploy = [
      'stack',
      'deploy',
      '-d',
      '--resolve-image',
      'never',
      '-c',
      join(project.path, 'compose.yaml'),
    ];
    assert.equal(await adviceOf(...deploy, 'slow').finally(() => project.remove()), 'Use');
  });
});
