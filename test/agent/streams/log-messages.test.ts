import assert from 'node:assert/strict';
import type { EngineLogLine } from '../../../agent/engine/engine.ts';
import { joinedMessages, logMessage } from '../../../agent/streams/log-messages.ts';
import { splitLines } from '../../../manager/logs/message-conversion.ts';
import { loadPackage } from '../../../proto/rpc/grpc.ts';

const [web, db] = [{ task_id: 'web' }, { task_id: 'db' }];

function lineOf(context: object, seconds: string, text: string, more: Partial<EngineLogLine> = {}) {
  const timestamp = `2026-01-02T03:04:${seconds}Z`;
  return { context, line: { stream: 'stdout' as const, timestamp, data: Buffer.from(text), ...more } };
}

describe('agent: joined log lines', () => {
  it('reach the manager exactly as single lines do', () => {
    const gold = { stream: 'stderr', attributes: { tier: 'gold' } } as const;
    const lines = [
      lineOf(web, '05.000000000', 'one\n'),
      lineOf(web, '05.25', 'a part, '),
      lineOf(web, '05.999999999', 'ä\n'),
      lineOf(web, '06.000000001', 'next second\n'),
      lineOf(db, '06.000000002', 'other task\n'),
      lineOf(db, '06.000000003', 'other stream\n', { stream: 'stderr' }),
      lineOf(db, '06.000000004', 'details\n', gold),
      lineOf(db, '06.000000005', 'same details\n', gold),
    ];
    const { requestSerialize, requestDeserialize } = loadPackage().LogBroker.service.PublishLogs;
    const received = (messages: object[]) =>
      requestDeserialize(requestSerialize({ messages }))
        .messages!.flatMap(splitLines)
        .map(({ context, stream, timestamp, attrs, data }) => [context, stream, timestamp, attrs, `${data}`]);
    assert.equal(joinedMessages(lines).length, 5);
    assert.deepEqual(received(joinedMessages(lines)), received(lines.map(logMessage)));
  });
});
