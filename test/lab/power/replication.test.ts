/** Faults of a replicated volume. SHOAL_FAULTS=N runs N random faults instead of the usual few, from the seed SHOAL_SEED, and SHOAL_FAULT_NAMES=A,B runs those faults. */
import assert from 'node:assert/strict';
import { seededRandom } from '../../simulation/effects/random.ts';
import { speedLimit } from '../../speed.ts';
import type { LabHost } from '../lab.ts';
import { FaultSuite } from './fault-suite.ts';
import { faults } from './shop-faults.ts';

const count = Number(process.env.SHOAL_FAULTS ?? 0);
/** The host with uutils takes over, and then loses its secondary while the volume is mounted. */
const usual = [
  'a hung engine of the primary',
  'a failed disk of the secondary',
  'a cut between the copies during flushes',
  'a crash of the primary’s daemon',
  'a primary without daemon and engine',
  'a full disk of the primary',
  'a return of the primary from a snapshot',
];

const named = process.env.SHOAL_FAULT_NAMES?.split(',') ?? usual;

/** Shuffles all faults again and again, so that each of them occurs. */
function randomFaults(): string[] {
  const random = seededRandom(Number(process.env.SHOAL_SEED ?? 1));
  const shuffled = () =>
    Object.keys(faults)
      .map((name) => ({ name, rank: random.float() }))
      .sort((a, b) => a.rank - b.rank);
  return Array.from({ length: count }, shuffled)
    .flat()
    .slice(0, count)
    .map(({ name }) => name);
}

describe('lab: a replicated volume under faults', function () {
  const suite = new FaultSuite(this, 'shoal-replication');

  for (const [at, name] of (count > 0 ? randomFaults() : named).entries()) {
    it(`fault ${at + 1}: ${name} loses no acknowledged row, and leaves equal copies`, async () => {
      speedLimit('flushing the uploads', await suite.survive(name), 5_000);
    });
  }

  it('only the primary takes no flushes, and makes each write durable instead', async () => {
    const settingsOf = async (host: LabHost) => {
      const file = `${host.dataDir}/../docker/shoal-mirrors/*/data`;
      const script = `cat /sys/block/drbd*/queue/write_cache; lsattr ${file} | cut -d ' ' -f 1 | tr -cd S`;
      return (await host.exec('sh', '-ec', script)).stdout;
    };
    const copies = (await suite.shop.roles()).slice(0, 2);
    assert.deepEqual(await Promise.all(copies.map(settingsOf)), ['write through\nS', 'write back\n']);
  });
});
