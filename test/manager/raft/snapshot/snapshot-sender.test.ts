import assert from 'node:assert/strict';
import { realClock } from '../../../../cli/runtime.ts';
import { allocateShared, isShared } from '../../../../manager/event-loop/shared-memory.ts';
import { sendSnapshot } from '../../../../manager/raft/snapshot/snapshot-sender.ts';
import { createRpcServer } from '../../../../proto/rpc/grpc-server.ts';
import { makeRoot } from '../../../proto/certificates.ts';

const clusterId = 'a'.repeat(25);

describe('manager/raft/snapshot/snapshot-sender', () => {
  const small = Buffer.alloc(2 ** 10, 1);
  const large = allocateShared(2 ** 23).fill(1);

  for (const [size, data] of Object.entries({ small, large })) {
    it(`reports why a ${size} snapshot was not delivered when the receiver’s port is closed or lacks the gRPC method`, async () => {
      assert.equal(isShared(data), size === 'large', 'a large one is sent by a thread');
      const root = await makeRoot();
      const identity = await root.issue({ nodeId: 'node-1', role: 'manager', clusterId });
      const server = createRpcServer({ credentials: identity });
      const port = await server.listen('127.0.0.1:0');
      const way = { address: `127.0.0.1:${port}`, identity } as const;
      const offer = () => ({
        clusterId,
        announcement: Buffer.alloc(0),
        data,
        deadline: realClock.now() + 60_000,
      });
      await assert.rejects(sendSnapshot(way, offer()), /InstallSnapshot/);
      await server.close();
      await assert.rejects(sendSnapshot(way, offer()), /ECONNREFUSED/);
    });
  }
});
