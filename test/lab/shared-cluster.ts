/** Runs several suites on one cluster, because each host costs about 5 s of CPU time to start. */
import type { Service } from '../../proto/objects/objects.ts';
import { clientOf, containersOn, formCluster, waitForNodes } from './cluster.ts';
import { Lab, labMissing, waitFor } from './lab.ts';

/** Declares tests. The lab exists only once their hooks run. */
type Suite = (labOf: () => Lab) => void;

interface ClusterShape {
  readonly labName: string;
  readonly hosts: number;
  readonly managers: number;
}

/**
 * Declares the suites in their order, with the keys as titles. Each suite begins with all nodes ready and without services. Other objects
 * and the cluster's settings stay, so a suite that changes a setting or dissolves the cluster comes last.
 */
export function shareCluster(shape: ClusterShape, suites: Readonly<Record<string, Suite>>): void {
  let lab: Lab;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(shape.hosts, shape.labName);
    await formCluster(lab, shape.managers);
  });

  after(() => lab?.down());

  for (const [title, suite] of Object.entries(suites)) {
    describe(title, () => {
      before(() => reset(lab, shape.managers));
      suite(() => lab);
    });
  }
}

async function reset(lab: Lab, managers: number): Promise<void> {
  for (const host of lab.hosts) {
    if (host.shoaldPids().length > 0) continue;
    await host.powerOn();
    await host.startShoald();
  }
  const client = clientOf(lab.host(1));
  await waitFor('the services of the previous suite to be gone', 90_000, async () => {
    for (const { ID } of await client.get<Service[]>('/services')) await client.delete(`/services/${ID}`);
    const containers = await Promise.all(lab.hosts.map(containersOn));
    return containers.flat().length === 0;
  });
  await waitForNodes(lab.hosts, managers);
}
