import assert from 'node:assert/strict';
import { waitFor } from '../../../deploy/demo/local-daemon.ts';
import { VolumeOperations } from '../../../manager/volumes/operations/operations.ts';
import { runners } from '../../../manager/volumes/runners.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { TestVolumes } from '../api/extensions/volumes/test-volumes.ts';
import { type Answer, TestApi } from '../api/host.ts';

describe('removal of a volume', () => {
  let cluster: TestVolumes;
  let leader: { stop(): void } | undefined;
  let removing: Promise<Answer>;
  beforeEach(async () => {
    cluster = new TestVolumes(await TestApi.start());
    cluster.record('data', 'h1');
    removing = cluster.api.delete('/swarm/volumes/data');
    await waitFor('the operation', 10_000, async () => cluster.volume('data').Operation?.StopsUsers === true);
  });
  afterEach(() => {
    leader?.stop();
    return cluster.api.close();
  });

  /** Starts a new leader. The function `answer` supplies the result of each request that the leader sends to a node. */
  function lead(answer: (kind: string) => Promise<unknown>): void {
    leader?.stop();
    const { host } = cluster;
    const { store, clock, random, log } = host;
    const operations = new VolumeOperations(
      {
        ...{ store, clock, random, log, selfNodeId: host.nodeId, members: () => [] },
        propose: async (changes) => host.apply(changes),
        hosts: { request: (_node, kind) => answer(kind) as never },
      },
      runners,
    );
    const unsubscribe = store.onCommit((commit) => operations.onCommit(commit));
    operations.start();
    leader = {
      stop() {
        unsubscribe();
        operations.stop();
      },
    };
  }

  it('keeps the data when a service was deployed before the leader began the removal', async () => {
    await cluster.create('db', ['data']);
    lead((kind) => assert.fail(`the node was asked to ${kind}`));
    assert.match(
      (await removing).json.message,
      /not removed: a service that mounts it was deployed in the meantime/,
    );
    assert.equal(cluster.volume('data').Operation, undefined);
  });

  it('is completed by the next leader if the data may already be deleted, even when a service was deployed meanwhile', async () => {
    await new Promise((asked) => lead(() => new Promise(asked)));
    await cluster.create('db', ['data']);
    lead(async () => ({ existed: false }));
    assert.equal((await removing).status, 200);
    assert.equal(cluster.volume('data'), undefined);
  });

  it("keeps the record and reports the node's error when a container uses the volume", async () => {
    lead(() => Promise.reject(new ShoalError('in-use', 'container backup uses it')));
    assert.match((await removing).json.message, /not removed: on node h1: container backup uses it/);
    assert.equal(cluster.volume('data').Operation, undefined);
  });
});
