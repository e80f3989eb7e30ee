/** Tests managers with different protocol versions on real ports. They must agree on a version, or explain why they can't. */

import assert from 'node:assert/strict';
import { realRandom } from '../../cli/runtime.ts';
import { newMeta } from '../../manager/model/change.ts';
import {
  featureVersionOf,
  latestFeatureVersion,
  previousFeatureVersion,
} from '../../manager/model/feature-version.ts';
import type { Message } from '../../manager/raft/core/types.ts';
import { encodeMessages } from '../../manager/raft/transport/message-codec.ts';
import type { ReleaseEncoder } from '../../manager/raft/transport/peer.ts';
import { type ConfigId, newId } from '../../proto/objects/ids.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import { waitFor } from '../agent/wait.ts';
import { boundMs, ManagersOnPorts, type Seat } from './managers-on-ports.ts';

/** A build that records the versions that it used. */
class Build implements ReleaseEncoder {
  readonly version: string;
  readonly linkVersions: readonly number[];
  readonly written = new Set<number>();

  constructor(version: string, linkVersions: readonly number[]) {
    this.version = version;
    this.linkVersions = linkVersions;
  }

  encode = (messages: readonly Message[], linkVersion: number): Buffer => {
    this.written.add(linkVersion);
    return encodeMessages(messages);
  };
}

describe('managers of two versions', function () {
  this.timeout(120_000);
  let managers: ManagersOnPorts;

  before(async () => {
    managers = await ManagersOnPorts.form(3);
  });

  after(() => managers.close());

  async function restart(seat: Seat, build: Build): Promise<void> {
    await managers.stop(seat, true);
    seat.release = build;
    await managers.start(seat, { kind: 'resume', unlockKey: undefined });
  }

  async function write(seat: Seat, Name: string): Promise<void> {
    const object = { ...newMeta(newId<ConfigId>(realRandom)), Spec: { Name, Labels: {}, Data: '' } };
    await seat.server!.manager.propose([{ op: 'create', kind: 'config', object }]);
  }

  const settled = (): Promise<void> =>
    waitFor(
      () =>
        managers.seats.every(({ server }) => server?.manager.leaderMember() !== undefined) &&
        managers.seats.some(({ server }) => server?.manager.leading() !== undefined),
      boundMs,
      'all follow a leader',
    );

  it('raise the feature version only when a manager that was down has returned', async () => {
    const absent = managers.seats.find(({ server }) => !server?.manager.isLeader())!;
    await managers.stop(absent);
    const { manager } = managers.leader();
    await waitFor(
      () => manager.raft.status().members.filter((one) => one.linkVersion).length === 1,
      boundMs,
      'its link is closed',
    );
    const { ID } = manager.store.cluster()!;
    await manager.propose([{ op: 'merge', kind: 'cluster', id: ID, fields: { FeatureVersion: 1 } }]);
    await waitFor(
      () => featureVersionOf(manager.store) === previousFeatureVersion,
      boundMs,
      'the state is migrated',
    );
    await managers.start(absent, { kind: 'resume', unlockKey: undefined });
    await waitFor(
      () => manager.store.cluster()!.FeatureVersion === latestFeatureVersion,
      boundMs,
      'the feature version is raised',
    );
  });

  it('use the highest common version while they are upgraded one after the other', async () => {
    const builds: Build[] = [];
    for (const [number, seat] of managers.seats.entries()) {
      const build = new Build('0.8.0', [5, 6]);
      builds.push(build);
      await restart(seat, build);
      await settled();
      for (const [from, other] of managers.seats.entries()) await write(other, `config-${number}-${from}`);
    }
    const written = builds.map((build) => [...build.written].sort());
    // The second manager is not checked, because it connects to the old build only under some leaders.
    assert.deepEqual([written[0], written[2]], [[5, 6], [6]]);
  });

  it('when two managers have no common version, the error shows their versions and names the manager to upgrade', async () => {
    const odd = managers.seats.find(({ server }) => !server?.manager.isLeader())!;
    const build = new Build('0.10.0', [7, 8]);
    await restart(odd, build);
    const expected =
      /it runs Shoal 0\.10\.0, which speaks versions 7 and 8 of the managers’ protocol, but Shoal 0\.8\.0 needs version 5 or 6 in this cluster: upgrade the managers that run 0\.8\.0/;
    await waitFor(
      () =>
        expected.test(managers.leader().manager.store.get('node', odd.nodeId)?.ManagerStatus?.Problem ?? ''),
      boundMs,
      'the leader says so of the node',
    );
    // The other two managers continue.
    for (const seat of managers.seats) if (seat !== odd) await write(seat, `without-${seat.nodeId}`);
    await assert.rejects(odd.server!.manager.readBarrier(), (error) => {
      assert.ok(isShoalError(error, 'no-quorum'), messageOf(error));
      assert.match(error.message, /is up, but it runs Shoal 0\.8\.0, .*: upgrade it/);
      assert.doesNotMatch(error.message, /force-new-cluster/);
      return true;
    });
    assert.equal(build.written.size, 0);
    await restart(odd, new Build('0.9.0', [6, 7]));
    await odd.server!.manager.readBarrier();
    await waitFor(
      () => managers.leader().manager.store.get('node', odd.nodeId)?.ManagerStatus?.Problem === undefined,
      boundMs,
      'nothing is wrong with the node any more',
    );
  });
});
