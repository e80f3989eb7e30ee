/** Tests clients against a Shoal 0.3.0 manager, whose problems have `Remedies` but no `Advice`. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request, type Server } from 'node:http';
import { text } from 'node:stream/consumers';
import type { Finding } from '../../../cli/diagnosis/finding.ts';
import { TestVolumes } from '../../manager/api/extensions/volumes/test-volumes.ts';
import { TestApi } from '../../manager/api/host.ts';
import { runShoal } from '../clusters/daemon.ts';

/** The remedies in the wording of 0.3.0. */
const Remedies = [
  'start h1',
  'to restore a backup: shoal volume restore data --node NODE --force',
  'to start without the data: shoal volume assign data NODE --empty',
];

function asOfOlderManager(_key: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || !('Advice' in value)) return value;
  return { ...value, Advice: undefined, Remedies };
}

describe('the remedies from a Shoal 0.3.0 manager', function () {
  this.timeout(60_000);
  let cluster: TestVolumes;
  let proxy: Server;
  const shoal = (...words: string[]) => runShoal(['-H', `unix://${proxy.address()}`, ...words]);

  before(async () => {
    cluster = new TestVolumes(await TestApi.start());
    cluster.record('data', 'h1');
    await cluster.create('db', ['data']);
    cluster.markDown('h1');
    const { socketPath } = cluster.api;
    proxy = createServer((asked, response) => {
      const { method, url: path, headers } = asked;
      const forwarded = request({ socketPath, method, path, headers }, async (answer) => {
        const body = await text(answer);
        const { 'content-length': _, ...kept } = answer.headers;
        response.writeHead(answer.statusCode!, kept);
        response.end(body.includes('"Advice"') ? JSON.stringify(JSON.parse(body), asOfOlderManager) : body);
      });
      asked.pipe(forwarded);
    });
    await once(proxy.listen(`${socketPath}.old`), 'listening');
  });
  after(async () => {
    proxy.close();
    await cluster.api.close();
  });

  for (const command of ['doctor', 'volume inspect --pretty data'])
    it(`are printed by \`${command}\``, async () => {
      const { stdout, stderr } = await shoal(...command.split(' '));
      for (const line of Remedies) assert.ok(stdout.includes(line), stdout + stderr);
    });

  it('appear in `doctor --format json` as plain sentences without commands', async () => {
    const findings: Finding[] = JSON.parse((await shoal('doctor', '--format', 'json')).stdout);
    const { advice, remedy } = findings.find(({ where }) => where === 'volume data')!;
    assert.deepEqual([advice, remedy], [Remedies.map((Text) => ({ Text })), Remedies.join('\n')]);
  });
});
