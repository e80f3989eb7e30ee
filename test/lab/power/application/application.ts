/** Adds app.py, Redis on a second replicated volume, a route and an entry address to the shop's database. */
import { copyFileSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { nodesSeenBy, runningTasks } from '../../cluster.ts';
import { realImage, serverImage } from '../../images/real-images.ts';
import { type LabHost, repositoryRoot, waitFor } from '../../lab.ts';
import { patienceMs, type Shop } from '../shop.ts';

export const entryAddress = '10.77.0.100';
export const queueVolume = 'shop_queue';

/** The project's services, and the holder of the entry address. */
export const parts = ['web', 'worker', 'clerk', 'db', 'queue', 'entry'] as const;
export type Part = (typeof parts)[number];

export async function deployApplication(shop: Shop): Promise<void> {
  await shop.lab.script('image', 'redis:lab', await realImage('redis'));
  await shop.lab.script('image', 'python:lab', await serverImage('python'));
  await shop.lab.allow(80);
  mkdirSync(shop.folder, { recursive: true });
  for (const file of ['app.py', 'compose.override.yaml'])
    copyFileSync(join(repositoryRoot, 'test/lab/power/application', file), join(shop.folder, file));
  await shop.manager.shoal('swarm', 'update', '--entry-address', entryAddress);
  // Two steps keep each command within its time limit on a busy machine.
  await shop.deploy('--volume-copies', '2', 'db', 'queue');
  await shop.sql('create table booked (id bigint primary key); create table ledger as select 1');
  await shop.compose('up', '-d', '--no-resolve-image', '--volume-copies', '2');
}

export async function allCurrent(shop: Shop): Promise<void> {
  await shop.bothCurrent();
  await shop.bothCurrent(queueVolume);
}

/** Waits until the part runs on one host, and returns that host. */
export function hostOf(shop: Shop, part: Part): Promise<LabHost> {
  return waitFor(`${part} to run`, patienceMs, async () => {
    if (part === 'entry') {
      const outputs = await Promise.all(shop.lab.hosts.map((host) => host.exec('ip', '-br', 'address')));
      const holders = shop.lab.hosts.filter((_, at) => outputs[at]!.stdout.includes(`${entryAddress}/`));
      return holders.length === 1 && holders[0];
    }
    const [task] = await runningTasks(shop.manager, `shop_${part}`);
    const node = (await nodesSeenBy(shop.manager)).find(({ ID }) => ID === task?.NodeID);
    return node && shop.hostNamed(node.Description.Hostname);
  });
}

export function doneJobs({ lab }: Shop): Promise<Set<number>> {
  const request = ['curl', '-sf', '-m', '10', '--noproxy', '*', '-H', 'Host: shop.lab.test'];
  return waitFor('the list of jobs', patienceMs, async () => {
    const { stdout } = await lab.script('exec', 'sw', ...request, `http://${entryAddress}/jobs/0`);
    return new Set((JSON.parse(stdout) as { numbers: number[] }).numbers);
  });
}
