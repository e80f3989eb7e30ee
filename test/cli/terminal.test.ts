/** Tests that control characters in labels, names and errors are escaped, so that they can't control the user's terminal. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { join } from 'node:path';
import { oneLine, visible } from '../../cli/output/output.ts';
import { Terminal } from '../lab/clients/terminal.ts';
import { repositoryRoot } from '../lab/lab.ts';
import { TestDaemon, waitFor } from './clusters/daemon.ts';

/** Clears the screen, with 7-bit and 8-bit sequences, and rings the bell. */
const bad = '\x1b[2J\x9b2J\x07';
const shown = '\\u001b[2J\\u009b2J\\u0007';

describe('cli: control characters', function () {
  this.timeout(120_000);
  let daemon: TestDaemon;

  before(async () => {
    daemon = await TestDaemon.start('n1');
    await daemon.out('swarm', 'init');
    const labels = ['--label', `note=${bad}`, '--label', `com.docker.stack.namespace=shop${bad}`];
    const waits = ['--generic-resource', `lamp${bad}=1`];
    await daemon.out('service', 'create', '-d', '--name', 'web', ...labels, ...waits, 'nginx');
    const file = join(daemon.folder, 'settings');
    writeFileSync(file, 'x');
    await daemon.out('config', 'create', '--label', `note=${bad}`, 'settings', file);
    await daemon.out('network', 'create', '--driver', 'overlay', '--label', `note=${bad}`, 'back');
    await daemon.out('node', 'update', '--label-add', `note=${bad}`, 'n1');
    await waitFor('the task to say what it waits for', 20_000, async () =>
      (await daemon.out('service', 'ps', '--no-trunc', 'web')).includes('lamp'),
    );
  });
  after(() => daemon?.destroy());

  /** Each row has a command, and whether the command's output contains the test string. */
  const rows: [command: string[], holds: boolean][] = [
    [['service', 'inspect', '--pretty', 'web'], true],
    [['node', 'inspect', '--pretty', 'n1'], true],
    [['stack', 'ls'], true],
    [['stack', 'services', `shop${bad}`], false],
    [['service', 'ps', '--no-trunc', 'web'], true],
    [['service', 'why', 'web'], true],
    [['service', 'ls', '--format', 'table {{.Name}}\t{{.Image}}'], false],
    [['config', 'ls', '--format', 'table {{.Name}}\t{{.Labels}}'], true],
    [['network', 'inspect', `no${bad}`], true],
    [['service', 'scale', `web${bad}=1`], true],
    [['service', 'ls', `--${bad}`], true],
    [['service', 'ls', '--filter', `${bad}=1`], false],
  ];
  for (const [command, holds] of rows) {
    it(visible(`${command.join(' ')}`), async () => {
      const { stdout, stderr } = await daemon.shoal(...command);
      const all = stdout + stderr;
      assert.doesNotMatch(all, /(?![\n\t])\p{Cc}/u);
      if (holds) assert.ok(all.includes(shown), all);
    });
  }

  it('are escaped in the progress of a waiting service', async () => {
    const { stderr } = await daemon.shoalUntil(/lamp/, 'service', 'update', '--force', 'web');
    assert.doesNotMatch(stderr, /(?![\n\t])\p{Cc}/u);
    assert.ok(stderr.includes(shown), stderr);
  });

  it('draw the line of a silent wait on a terminal, but not in a pipeline or with --quiet', async () => {
    const socket = join(daemon.folder, 'silent.sock');
    const server = createServer(() => {}).listen(socket);
    const shoal = `${process.execPath} ${repositoryRoot}/dist/cli/shoal.js -H unix://${socket}`;
    const start = (words: string) =>
      new Terminal(['sh', '-c', `${shoal} ${words}`], { ...process.env, TERM: 'xterm' });
    const others = [start('node ls --quiet'), start('node ls | cat')];
    const plain = start('node ls');
    try {
      await plain.until(/Waiting for the cluster \((?!1 )\d+ s\)\r/, 60_000);
      for (const terminal of others) assert.doesNotMatch(terminal.shown, /Waiting for the cluster|Error/);
    } finally {
      for (const terminal of [plain, ...others]) terminal.type('\x03');
      await Promise.all([plain, ...others].map(({ ended }) => ended));
      server.close();
    }
  });

  it('JSON and templates are printed unchanged, as docker does', async () => {
    const label = (
      await daemon.out('service', 'inspect', '-f', '{{index .Spec.Labels "note"}}', 'web')
    ).trim();
    assert.equal(label, bad);
    const json = await daemon.out('service', 'inspect', '-f', '{{json .Spec.Labels}}', 'web');
    const sorted = (labels: object) => JSON.stringify(Object.fromEntries(Object.entries(labels).sort()));
    assert.equal(json, await answer('/services/web', (one) => sorted(one.Spec.Labels)));
    const [listed] = JSON.parse(await daemon.out('service', 'inspect', 'web')) as Inspected[];
    assert.equal(listed?.Spec.Labels.note, bad);
    const stack = JSON.parse(await daemon.out('stack', 'ls', '--format', 'json')) as { Name: string };
    assert.equal(stack.Name, `shop${bad}`);
  });

  interface Inspected {
    readonly Spec: { readonly Labels: Record<string, string> };
  }

  function answer(path: string, read: (body: Inspected) => string): Promise<string> {
    return new Promise((resolve, reject) => {
      const asked = request({ socketPath: daemon.socket, path }, (response) => {
        let text = '';
        response.on('data', (part: Buffer) => {
          text += part.toString();
        });
        response.on('end', () => resolve(read(JSON.parse(text) as Inspected)));
      });
      asked.on('error', reject);
      asked.end();
    });
  }

  it('single-line texts stay on one line', () => {
    assert.equal(oneLine('a\r\nb\tc'), 'a\\u000d b\\u0009c');
    assert.equal(visible('a\nb\tc é ✔ 日本'), 'a\nb\tc é ✔ 日本');
  });
});
