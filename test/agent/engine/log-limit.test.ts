import assert from 'node:assert/strict';
import { type LogConfig, withLogLimit } from '../../../agent/engine/log-limit.ts';

const json = (Config = {}) => ({ Type: 'json-file', Config });
const limit = { 'max-size': '20m', 'max-file': '5' };
const local = { Type: 'local', Config: { 'max-size': '1g' } };

describe('the default limit of a container’s log', () => {
  const cases: [string, requested: LogConfig | undefined, engine: LogConfig, sent: LogConfig | undefined][] =
    [
      ['applies without any setting', undefined, json(), json(limit)],
      ['applies to json-file without a size', json({ tag: 'a' }), json(), json({ ...limit, tag: 'a' })],
      ['applies to json-file if the engine’s size is for another driver', json(), local, json(limit)],
      [
        'keeps the engine’s number of files',
        undefined,
        json({ 'max-file': '9' }),
        json({ ...limit, 'max-file': '9' }),
      ],
      ['yields to the engine’s size', json(), json({ 'max-size': '1g' }), json()],
      ['yields to the request’s size', json({ 'max-size': '1g' }), json(), json({ 'max-size': '1g' })],
      ['leaves the engine’s other driver alone', undefined, { Type: 'journald' }, undefined],
      ['leaves the request’s other driver alone', { Type: 'none' }, json(), { Type: 'none' }],
    ];
  for (const [title, requested, engine, sent] of cases)
    it(title, () => assert.deepEqual(withLogLimit(requested, engine), sent));
});
