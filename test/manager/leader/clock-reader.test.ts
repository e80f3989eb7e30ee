/** Tests when the leader opens a connection to read another manager's clock. */
import assert from 'node:assert/strict';
import { realClock } from '../../../cli/runtime.ts';
import type { ClockReader } from '../../../manager/leader/clock-monitor.ts';
import { clockReader } from '../../../manager/leader/clock-reader.ts';
import type { NodeIdentity } from '../../../proto/rpc/grpc.ts';
import { createRpcServer, type RpcServer } from '../../../proto/rpc/grpc-server.ts';
import { unaryHandler } from '../../../proto/rpc/grpc-status.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { makeRoot, type TestRoot } from '../../proto/certificates.ts';

describe('the reader of managers’ clocks', () => {
  const aheadMs = 60_000;
  const connections = new Set<string>();
  let root: TestRoot;
  let identity: NodeIdentity;
  let server: RpcServer;
  let address: string;
  let reader: ClockReader;
  let isFailing: boolean;

  const issue = (nodeId: string) => root.issue({ nodeId, role: 'manager', clusterId: 'c'.repeat(25) });
  async function connectionsAfterReading(): Promise<number> {
    const reading = await reader.read(address);
    assert.ok(reading && Math.abs(reading.aheadMs - aheadMs) < reading.withinMs + 1_000);
    return connections.size;
  }

  beforeEach(async () => {
    connections.clear();
    isFailing = false;
    root = await makeRoot();
    identity = await issue('leader');
    server = createRpcServer({ credentials: await issue('follower') });
    server.addService('WallClock', {
      Read: unaryHandler((_request, call) => {
        connections.add(call.getPeer());
        if (isFailing) throw new ShoalError('unavailable', 'not now');
        return { now_ms: String(realClock.now() + aheadMs) };
      }),
    });
    address = `127.0.0.1:${await server.listen('127.0.0.1:0')}`;
    reader = clockReader(() => identity, realClock);
    await connectionsAfterReading();
  });
  afterEach(() => {
    reader.keepOnly([]);
    return server.close();
  });

  it('keeps its connection to a manager for as long as that manager’s address is needed', async () => {
    reader.keepOnly([address]);
    assert.equal(await connectionsAfterReading(), 1);
    reader.keepOnly([]);
    assert.equal(await connectionsAfterReading(), 2);
  });

  it('reconnects when the node gets a new certificate', async () => {
    identity = await issue('leader');
    assert.equal(await connectionsAfterReading(), 2);
  });

  it('connects again after a failure', async () => {
    isFailing = true;
    assert.equal(await reader.read(address), undefined);
    isFailing = false;
    assert.equal(await connectionsAfterReading(), 2);
  });
});
