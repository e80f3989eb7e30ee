/** Follows docs/guides/staging.md beside the tutorial's application, which stands for production. The tests build on each other. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Service } from '../../../proto/objects/objects.ts';
import { clientOf } from '../cluster.ts';
import { blocksIn } from '../debian/documented-commands.ts';
import { type Lab, repositoryRoot, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';

const page = 'docs/guides/staging.md';
const scriptsIn = (heading: string) => blocksIn(page, heading).map(({ script }) => script);

const newsletter = `services:
  newsletter:
    image: postgres:17
    command: 'true'
    deploy:
      labels:
        shoal.cron: 0 8 * * 1
`;
/** Each transaction of pgbench adds one amount to an account and to a branch, and records it in the history. */
const isBalanced = `select sum(delta) = (select sum(abalance) from pgbench_accounts)
  and sum(delta) = (select sum(bbalance) from pgbench_branches) from pgbench_history`;

export interface Tutorial {
  readonly lab: Lab;
  /** The directory of the deployed project. */
  readonly folder: string;
  /** Runs a script as an admin on the user's machine, and returns its output. */
  shell(script: string): Promise<string>;
}

export function stagingTests(tutorialOf: () => Tutorial): void {
  const shell = (script: string) => tutorialOf().shell(`cd ${tutorialOf().folder}\n${script}`);
  const visit = (name: string) =>
    waitFor(`a visit of ${name}`, 60_000, () => shell(`curl -f http://${name}`));
  const sql = async (stack: string, query: string) =>
    (await shell(`shoal compose -p ${stack} exec -T db psql -qtAc "${query}"`)).trim();
  const transactionsIn = async (stack: string) =>
    Number(await sql(stack, 'select count(*) from pgbench_history'));

  async function assertUnscheduled(stack: string): Promise<void> {
    const services = await clientOf(tutorialOf().lab.host(1)).get<Service[]>('/services');
    const specs = services.map(({ Spec }) => Spec).filter(({ Name }) => Name.startsWith(`${stack}_`));
    assert.deepEqual(specs.map(({ Name }) => Name).sort(), [`${stack}_db`, `${stack}_web`]);
    assert.doesNotMatch(specs.flatMap(({ Labels }) => Object.keys(Labels)).join(), /shoal\.(backup|cron)/);
  }

  before(async () => {
    const { lab, folder } = tutorialOf();
    const [, override] = /^```yaml\n([^`]+)/m.exec(readFileSync(join(repositoryRoot, page), 'utf8'))!;
    writeFileSync(join(folder, 'compose.staging.yml'), override!);
    const project = readFileSync(join(folder, 'compose.yml'), 'utf8');
    writeFileSync(join(folder, 'compose.yml'), project.replace('services:\n', newsletter));
    for (const name of ['staging', 'pr-12.preview'])
      await lab.setName(`${name}.example.com`, lab.host(1).address);
  });

  it('deploys staging with a database of its own', async () => {
    await shell(scriptsIn('Deploy staging')[0]!);
    safety.equal(await visit('staging.example.com'), 'Visit 1\n');
    await assertUnscheduled('shop-staging');
  });

  it('refreshes staging from a PostgreSQL that is being written to', async () => {
    await shell(`shoal compose exec -T db sh -ec 'pgbench -iq
      (pgbench -n -c 2 -R 100 -T 600 & echo $! >/tmp/pgbench.pid) >/dev/null 2>&1'`);
    const before = await waitFor('a transaction', 60_000, () => transactionsIn('shop'));
    await shell(scriptsIn('Refresh the database')[0]!);
    safety.equal(await sql('shop-staging', isBalanced), 't');
    const copied = await transactionsIn('shop-staging');
    safety.ok(copied >= before, 'the copy lacks transactions from before its start');
    const later = await transactionsIn('shop');
    await waitFor('pgbench to go on', 60_000, async () => (await transactionsIn('shop')) > later);
    await shell(`shoal compose exec -T db sh -c 'kill $(cat /tmp/pgbench.pid)'`);
    const password = 'select rolpassword from pg_authid where rolname = user';
    safety.ok(
      (await sql('shop-staging', password)) !== (await sql('shop', password)),
      'staging has kept production’s password',
    );
  });

  it('lets a limited user deploy and remove a preview, but not copy production', async () => {
    const { lab } = tutorialOf();
    const [createUser, deploy] = scriptsIn('Preview each branch') as [string, string];
    await lab.script('allow', '2376', 'h1');
    await shell(
      `${createUser}\nmkdir certificates; tar -xf previews.dockercontext -C certificates --strip-components=2 tls`,
    );
    const variables = `export SHOAL_HOST=tcp://${lab.host(1).address}:2376 SHOAL_CERT_PATH=certificates PR=12 DB_PASSWORD=preview`;
    const job = (script: string) => shell(`${variables}\n${script}`);
    await job(deploy);
    safety.equal(await visit('pr-12.preview.example.com'), 'Visit 1\n');
    await assertUnscheduled('shop-pr-12');
    await safety.rejects(
      job('shoal volume copy --force shop_db shop-pr-12_db'),
      /no access to volume shop_db/,
    );
    await job(deploy.replace(/^shoal .*/m, scriptsIn('Remove a preview')[0]!));
    safety.deepEqual((await shell('shoal volume ls -q')).trim().split('\n').sort(), [
      'shop-staging_db',
      'shop_db',
    ]);
  });
}
