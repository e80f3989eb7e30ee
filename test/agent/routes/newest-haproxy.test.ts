import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { repositoryRoot } from '../../lab/lab.ts';
import { cannotRunHaproxy, login, newerLauncher, pemFor, RoutingNode, users } from './fixture.ts';
import { endpoint, service } from './states.ts';

const root = join(repositoryRoot, 'deploy/engine/haproxy-experimental');

describe('the HAProxy of Debian experimental', () => {
  it('loads routes with every option, serves them, and reloads', async function () {
    if (cannotRunHaproxy || !existsSync(join(root, 'complete'))) return this.skip();
    this.timeout(60_000);
    const node = new RoutingNode();
    node.programs = [newerLauncher(node.dataDir, root)];
    try {
      await node.start();
      const task = await node.task('web');
      const routes = [
        `a.test=${task.port} sticky compress hsts`,
        `a.test/admin=${task.port} strip-prefix allow=127.0.0.0/8 passwords=admins rate=100/10s`,
        `e.test=${task.port} auth=web:${task.port}/verify`,
        '*.b.test=https://a.test',
        `c.test=${task.port} protocol=grpc`,
        `d.test=${task.port} protocol=https`,
      ];
      const web = service('web', routes.join(), endpoint('127.0.0.1'));
      web.options!['shoal.route.headers'] = 'X-Frame-Options: DENY\nServer:';
      await node.follow(web);
      await node.apply({
        certificates: [{ id: 'a', pem: pemFor('a'), hosts: ['a.test'] }],
        passwords: [{ id: '/admins', users }],
        error_pages: [{ service_id: 'id-web', html: 'Back soon' }],
      });
      await node.follow(web, service('other', 'other.test=80'));
      const sent = { isSecure: true, path: '/admin/x', headers: login('ann:secret') };
      for (const method of ['GET', 'POST'])
        assert.equal((await node.request('a.test', { ...sent, method })).url, '/x');
      assert.equal((await node.request('e.test', { path: '/x' })).url, '/x');
      // HAProxy leaves out a route that it rejects, and that is a problem.
      assert.doesNotMatch(JSON.stringify(node.report.problems), /HAProxy/);
    } finally {
      await node.end();
    }
  });
});
