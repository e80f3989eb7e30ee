/** Tests that no request fails while the tasks behind the cluster's only route are replaced. CI and a campaign run them with different counts. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { speedLimit } from '../../speed.ts';
import { type Lab, repositoryRoot, waitFor } from '../lab.ts';
import { create, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';
import type { GrpcReport } from './grpc-echo.ts';
import { type HttpsLoad, type HttpsReport, startHttpsLoad, startOnSwitch } from './https-load.ts';
import { selfSigned } from './pebble.ts';
import { boundMs, curl, labFile, onEachHost } from './routes-lab.ts';
import { webApp } from './web-app.ts';

type Step = 'redeploy' | 'restart' | 'update --force' | 'rename' | 'move' | 'rename with stack deploy';

const host = 'notes.example.net';
/**
 * The server listens after a second, and ends at once on SIGTERM, so only draining protects its requests. It records in its volume each POST, and the
 * machine's uptime when it listens and when it gets its first request.
 */
const server = `
rm -rf /asked
mkdir -p /www/cgi-bin
cat >/www/cgi-bin/index.cgi <<'END'
#!/bin/sh
mkdir /asked 2>/dev/null && echo $(cut -d' ' -f1 /listening /proc/uptime) >>/data/starts
[ $REQUEST_METHOD = GET ] || echo >>/data/posts
printf 'Content-Type: text/plain\\r\\n\\r\\n%s\\n%s\\n' $HOSTNAME $(head -c \${CONTENT_LENGTH:-0} | wc -c)
END
chmod +x /www/cgi-bin/index.cgi
trap 'exit 0' TERM
sleep 1
cat /proc/uptime >/listening
httpd -f -h /www & wait`;

/** Stores a new certificate for the route in the secret `name`, and returns the file that clients must trust. */
async function createCertificate(lab: Lab, name: string): Promise<string> {
  const { certificate, key } = await selfSigned(labFile(lab, name), `DNS:${host}`);
  const both = readFileSync(certificate, 'utf8') + readFileSync(key, 'utf8');
  await lab.host(1).shoalWithInput(both, 'secret', 'create', name, '-');
  return certificate;
}

/** A project with one replica, a volume, and a health check every 10 s. */
class Project {
  readonly #lab: Lab;
  readonly #folder: string;
  #service = 'web';
  #version = 0;

  constructor(lab: Lab) {
    this.#lab = lab;
    this.#folder = labFile(lab, 'notes');
  }

  async compose(...words: string[]): Promise<string> {
    const { status, stdout, stderr } = await shoalCompose(this.#lab.host(1).shoalSocket, this.#folder, words);
    assert.equal(status, 0, `${words.join(' ')}: ${stdout}\n${stderr}`);
    return stdout;
  }

  async lines(file: string): Promise<string[]> {
    return (await this.compose('exec', '-T', this.#service, 'cat', file)).split('\n').slice(0, -1);
  }

  async task() {
    return (await waitForRunning(this.#lab.host(1), `notes_${this.#service}`, 1))[0]!;
  }

  async perform(step: Step): Promise<unknown> {
    const h1 = this.#lab.host(1);
    if (step === 'restart') return this.compose('restart');
    if (step === 'update --force') return h1.shoal('service', 'update', '--force', `notes_${this.#service}`);
    if (step === 'move') {
      const { stdout } = await h1.shoal('volume', 'ls', '--format', '{{.Name}} {{.Node}}');
      return h1.shoal('volume', 'move', 'notes_data', stdout.includes('notes_data h2') ? 'h3' : 'h2');
    }
    if (step === 'redeploy') this.#version += 1;
    else this.#service += 'x';
    this.#write();
    if (step !== 'rename with stack deploy')
      return this.compose('up', '--wait', '--remove-orphans', '--no-resolve-image');
    const file = join(this.#folder, 'compose.yaml');
    return h1.shoal('stack', 'deploy', '--prune', '--resolve-image', 'never', '-c', file, 'notes');
  }

  #write(): void {
    const labels = { 'shoal.route': `${host}=80`, 'shoal.route.certificate': 'notes-tls' };
    const service = {
      image: 'busybox:lab',
      command: ['sh', '-c', server.replaceAll('$', () => '$$')],
      restart: 'always',
      environment: { VERSION: String(this.#version) },
      volumes: ['data:/data'],
      healthcheck: { test: 'nc 127.0.0.1 80 </dev/null', interval: '10s' },
      deploy: { labels, update_config: { monitor: '1s' } },
    };
    writeFiles(this.#folder, {
      'compose.yaml': { services: { [this.#service]: service }, volumes: { data: {} } },
    });
  }
}

/** `readyMs` limits the time from a program's listening to its first request. The engine's first check would pass after 9 s. */
export function projectTests(labOf: () => Lab, steps: readonly Step[], readyMs: number): void {
  let project: Project;
  let load: HttpsLoad;
  const posts = ({ succeeded }: HttpsReport) => Object.values(succeeded).map(({ posts }) => posts);

  before(async () => {
    const lab = labOf();
    const rootFile = await createCertificate(lab, 'notes-tls');
    project = new Project(lab);
    await project.perform('redeploy');
    await onEachHost(lab, 'HTTPS', (one) => curl(lab, one, '--cacert', rootFile, `https://${host}/`));
    const addresses = lab.hosts.map(({ address }) => address);
    load = startHttpsLoad(lab, { host, addresses, rootFiles: [rootFile], isGentle: true });
  });

  for (const [at, step] of steps.entries()) {
    it(`no request fails in step ${at + 1}, ${step}`, async () => {
      const { ID } = await project.task();
      await project.perform(step);
      // A restart keeps the task. The last test counts the program's starts.
      if (step !== 'restart')
        await waitFor('a new task', boundMs, async () => (await project.task()).ID !== ID);
      const before = posts(await load.report());
      const { failures } = await waitFor('more POSTs at each node', boundMs, async () => {
        const now = await load.report();
        return posts(now).every((count, node) => count > before[node]! + 1) && now;
      });
      assert.deepEqual(failures, []);
    });
  }

  it('each POST has reached the program once', async () => {
    const report = await load.finish();
    assert.deepEqual(report.failures, []);
    const sent = posts(report).reduce((sum, count) => sum + count);
    safety.equal((await project.lines('/data/posts')).length, sent);
    console.log(`      ${sent} POSTs`);
  });

  it('each new container of the project has got a request', async () => {
    // The first container started before the load.
    const [, ...starts] = await project.lines('/data/starts');
    assert.equal(starts.length, steps.length);
    const tookMs = starts
      .filter((_, at) => steps[at] !== 'rename with stack deploy')
      .map((line) => line.split(' ').map(Number))
      .map(([listening, asked]) => Math.round((asked! - listening!) * 1_000));
    console.log(`      ${tookMs.join(', ')} ms`);
    speedLimit('the first request after listening', Math.max(...tookMs), readyMs);
    await labOf().host(1).shoal('stack', 'rm', 'notes');
  });
}

export async function testGrpcUpdate(lab: Lab): Promise<void> {
  const h1 = lab.host(1);
  const rootFile = await createCertificate(lab, 'echo-tls');
  const program = fileURLToPath(new URL('./grpc-echo.js', import.meta.url));
  await create(
    h1,
    'echo',
    ...['--replicas', '2', '--update-monitor', '1s', '--route-certificate', 'echo-tls'],
    ...['--route', `${host}=${webApp.port} protocol=grpc`],
    ...['--mount', `type=bind,source=${join(repositoryRoot, 'node_modules')},target=/node_modules,ro`],
    ...['--mount', `type=bind,source=${program},target=/echo.mjs,ro`],
    ...[...webApp.arguments.slice(0, -1), '/echo.mjs', 'serve', `${webApp.port}`],
  );
  const health = `https://${host}/.well-known/shoal/health`;
  await onEachHost(lab, 'HTTPS', (one) =>
    curl(lab, one, '--cacert', rootFile, '--no-fail', health).then(() => true),
  );
  const ask = startOnSwitch<GrpcReport>(
    lab,
    program,
    'call',
    host,
    rootFile,
    ...lab.hosts.map(({ address }) => address),
  );
  const waitForCalls = async () => {
    const tasks = await waitForRunning(h1, 'echo', 2);
    await waitFor('both kinds of calls to each task', boundMs, async () => {
      const { unary, stream, failures } = await ask('report');
      return failures.length > 0 || tasks.every(({ ID }) => unary.includes(ID) && stream.includes(ID));
    });
  };
  await waitForCalls();
  await h1.shoal('service', 'update', '--force', 'echo');
  await waitForCalls();
  const { unary, stream, failures } = await ask('finish');
  assert.deepEqual([failures, unary.length, stream.length], [[], 4, 4]);
  await h1.shoal('service', 'rm', 'echo');
}
