import assert from 'node:assert/strict';
import {
  asSwarmError,
  errorCodeHeader,
  errorOfResponse,
  errorResponse,
  swarmError,
} from '../../../proto/api/http-errors.ts';
import { type ErrorCode, errorTable, ShoalError } from '../../../proto/runtime/errors.ts';

describe('proto/api/http-errors', () => {
  it('gives the client the code and the message of every error', () => {
    for (const code of Object.keys(errorTable) as ErrorCode[]) {
      for (const sent of [new ShoalError(code, 'any text'), swarmError(code, 'any text')]) {
        const { status, headers, body } = errorResponse(sent, 'internal');
        const received = errorOfResponse(status, headers[errorCodeHeader], body);
        assert.deepEqual([received.code, received.message], [code, 'any text']);
      }
    }
  });

  it('puts only Docker’s message into the body, with a single SwarmKit prefix', () => {
    const { body } = errorResponse(asSwarmError(swarmError('not-found', 'gone')), 'internal');
    assert.deepEqual(JSON.parse(body), { message: 'rpc error: code = NotFound desc = gone' });
  });

  it('recognizes a conflict from a daemon that sends no code or an unknown code', () => {
    const body = '{"message":"rpc error: code = Unknown desc = update out of sequence"}';
    for (const code of [undefined, null, 'of-a-later-release'])
      assert.equal(errorOfResponse(500, code, body).code, 'out-of-sequence');
    assert.equal(errorOfResponse(500, 'internal', body).code, 'internal');
    assert.equal(errorOfResponse(404, undefined, 'plain text').code, 'not-found');
  });
});
