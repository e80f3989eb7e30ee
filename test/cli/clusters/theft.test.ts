/** Follows the steps of "If something is stolen" in SECURITY.md, and then tries what the thief has. users.test.ts does that for a user's certificate. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { CertificateFiles } from '../../../agent/identity/certificate-files.ts';
import { requestCertificate, requestReEnrolment } from '../../../agent/identity/enrolment.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { issueLocally } from '../../../manager/ca/root.ts';
import { Store } from '../../../manager/store/store.ts';
import { openBackup } from '../../../proto/backup/backup-file.ts';
import { makeRequest } from '../../../proto/pki/x509.ts';
import { createChannel, type NodeIdentity } from '../../../proto/rpc/grpc.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { repositoryRoot } from '../../lab/lab.ts';
import { TestDaemon, waitFor } from './daemon.ts';

const boundMs = 40_000;
const page = readFileSync(join(repositoryRoot, 'SECURITY.md'), 'utf8');

function hasOnDisk(daemon: TestDaemon, text: string): boolean {
  const files = readdirSync(daemon.dataDir, { recursive: true, withFileTypes: true }).filter((one) =>
    one.isFile(),
  );
  try {
    return files.some(({ parentPath, name }) => readFileSync(join(parentPath, name)).includes(text));
  } catch (error) {
    // The daemon has renamed a temporary file since it was listed.
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return hasOnDisk(daemon, text);
    throw error;
  }
}

describe('after a theft', function () {
  this.timeout(120_000);
  let trusted: TestDaemon;
  let stolen: TestDaemon;

  before(async () => {
    [trusted, stolen] = await Promise.all([TestDaemon.start('trusted'), TestDaemon.start('stolen')]);
    await trusted.out('swarm', 'init', '--autolock');
  });
  after(() => Promise.all([trusted?.destroy(), stolen?.destroy()]));

  const tokenOf = (role: string) => trusted.out('swarm', 'join-token', '-q', role);
  const unlockKey = () => trusted.out('swarm', 'unlock-key', '-q');

  /** Runs the commands that a section of the page has. */
  async function follow(section: string, ...commands: string[]): Promise<void> {
    const steps = page.split(/^### /m).find((text) => text.startsWith(`${section}\n`))!;
    for (const command of commands) {
      assert.ok(steps.includes(`\`shoal ${command}\``), command);
      await trusted.out(...command.replace('NODE', stolen.name).split(' '));
    }
  }

  async function identityOf({ dataDir }: TestDaemon, key?: string): Promise<NodeIdentity> {
    return (await new CertificateFiles(join(dataDir, 'certificates')).read(key))!.identity;
  }

  /** Returns the ways in which the trusted manager accepts the certificate. */
  async function accessOf(held: NodeIdentity): Promise<string[]> {
    // The present root is public, and lets the thief's own check of the manager pass.
    const identity = { ...held, rootsPem: await trusted.out('swarm', 'ca') };
    const { address } = trusted;
    const context = { clock: realClock, version: packageVersion() };
    const request = await makeRequest();
    const channel = createChannel(address, {
      identity,
      roots: identity.rootsPem,
      serverName: 'swarm-manager',
    });
    const renewal = {
      ...request,
      rootsPem: identity.rootsPem,
      token: '',
      availability: 'active',
      identity,
    } as const;
    const attempts = {
      'unlock key': () => channel.call('CA', 'GetUnlockKey', {}),
      log: () => channel.call('Forward', 'ReadIndex', {}),
      session: () =>
        once(
          channel
            .client('Dispatcher')
            .Session({ description: { hostname: stolen.name } })
            .on('error', () => {}),
          'data',
        ),
      renewal: () => requestCertificate(address, renewal, context),
      're-enrolment': () => requestReEnrolment(address, request, identity, context),
    };
    const accepted: string[] = [];
    for (const [name, attempt] of Object.entries(attempts)) {
      await attempt().then(
        () => accepted.push(name),
        () => {},
      );
    }
    channel.close();
    return accepted;
  }

  async function assertRefused(token: string): Promise<void> {
    await stolen.shoal('swarm', 'leave', '--force');
    const { status, stderr } = await stolen.shoal('swarm', 'join', '--token', token, trusted.address);
    assert.equal(status, 1);
    assert.match(stderr, /join token/);
  }

  it('of a worker, its certificate and the old token are refused, and its disk has no secret', async () => {
    const token = await tokenOf('worker');
    await stolen.out('swarm', 'join', '--token', token, trusted.address);
    await trusted.shoalWith('the-password-of-the-task', 'secret', 'create', 'password', '-');
    await trusted.out(
      ...['service', 'create', '--name', 'db', '--secret', 'password', '--env', 'SETTING=in-the-spec'],
      ...['--constraint', 'node.hostname==stolen', 'nginx'],
    );
    await waitFor('the spec on the disk', boundMs, async () => hasOnDisk(stolen, 'in-the-spec'));
    for (const text of ['the-password-of-the-task', btoa('the-password-of-the-task'), token])
      assert.deepEqual([hasOnDisk(stolen, text), hasOnDisk(trusted, text)], [false, false]);
    const identity = await identityOf(stolen);
    await stolen.end('SIGKILL');
    assert.deepEqual(await accessOf(identity), ['session', 'renewal', 're-enrolment']);

    await follow('A worker', 'node rm --force NODE', 'swarm join-token --rotate worker');
    assert.deepEqual(await accessOf(identity), []);
    await stolen.run();
    await assertRefused(token);
    await trusted.out('service', 'rm', 'db');
  });

  it('of a manager or a backup, its certificate, those of its root, both tokens and the unlock key are refused', async () => {
    const [tokens, key] = [[await tokenOf('manager'), await tokenOf('worker')], await unlockKey()];
    await stolen.out('swarm', 'join', '--token', tokens[0]!, trusted.address);
    const identity = await identityOf(stolen, key);
    assert.equal(hasOnDisk(stolen, 'BEGIN PRIVATE KEY'), false);
    const file = join(trusted.folder, 'backup');
    await trusted.out('backup', 'create', file);
    const { state, facts } = await openBackup(readFileSync(file), key);
    const store = new Store();
    store.restore(facts.index, state);
    const victim = { nodeId: store.list('node')[0]!.ID, role: 'manager' } as const;
    const forged = await issueLocally(store.cluster()!, victim, { now: realClock.now(), random: realRandom });

    await follow('A manager', 'node demote NODE', 'node rm --force NODE');
    assert.deepEqual(await accessOf(identity), []);
    const { rootsPem: roots } = forged.identity;
    const channel = createChannel(trusted.address, {
      identity: forged.identity,
      roots,
      serverName: 'swarm-manager',
    });
    const { unlock_key } = await channel.call('CA', 'GetUnlockKey', {}).finally(() => channel.close());
    assert.equal(String(unlock_key), key, 'the root’s key impersonates any node until the rotation');

    await follow('A manager', 'swarm ca --rotate', 'swarm unlock-key --rotate');
    assert.deepEqual(await accessOf(forged.identity), []);
    for (const token of tokens) await assertRefused(token);
    const newKey = await unlockKey();
    await waitFor('the new unlock key on the disk', boundMs, () =>
      identityOf(trusted, newKey).then(Boolean, () => false),
    );
    await trusted.end();
    await trusted.run();
    assert.match((await trusted.shoalWith(key, 'swarm', 'unlock')).stderr, /invalid key/);
    assert.equal((await trusted.shoalWith(newKey, 'swarm', 'unlock')).status, 0);
  });
});
