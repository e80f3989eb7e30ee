/** Tests joins and `shoal doctor` on hosts behind NAT. */
import { isBehindNat } from '../../../proto/networks/nat.ts';
import { formCluster } from '../cluster.ts';
import { Lab, labMissing, waitFor } from '../lab.ts';
import { nodeNamed } from '../requests.ts';
import { Topology } from './topology.ts';

describe('lab: joins and doctor behind NAT', () => {
  let lab: Lab;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-nat-joins');
    await new Topology(lab).home(lab.host(2));
    await formCluster(lab, 1, { choosesAddresses: true });
  });

  after(() => lab?.down());

  it('the managers know that a worker behind a home router is behind NAT', async () => {
    await waitFor('h2 to be behind NAT', 30_000, async () => isBehindNat(await nodeNamed(lab.host(1), 'h2')));
  });
});
