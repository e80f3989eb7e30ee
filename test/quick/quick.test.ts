import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { createServer } from 'node:http';
import * as fc from 'fast-check';
import { forbidProcessesAndSockets } from './guard.ts';
import { isQuick, listed } from './selection.ts';

describe('the selection of quick tests', () => {
  it('includes a file unless the file or its folder is listed as slow', () => {
    const quick = ['manager/store/new', 'laboratory/new', 'agent/grpc-new', 'proto/rpc/link-version'];
    const slow = ['lab/nodes/new', 'agent/grpc', 'proto/rpc/link'];
    assert.deepEqual([...quick, ...slow].filter(isQuick), quick);
  });

  it('lists only folders and files that exist', () => {
    const paths = [...listed.folders, ...listed.files.map((name) => `${name}.test.ts`)];
    assert.deepEqual(
      paths.filter((path) => !existsSync(`test/${path}`)),
      [],
    );
  });
});

describe('a property test without a seed of its own', () => {
  it('gets the same inputs each time', async () =>
    assert.deepEqual(await fc.sample(fc.uuid()), await fc.sample(fc.uuid())));
});

describe('the guard of quick tests', () => {
  for (const [action, attempt] of [
    ['started a process', () => execFile('true')],
    ['started a process', () => execFileSync('true')],
    ['opened a socket', () => createServer().listen(0, '127.0.0.1')],
  ] as const) {
    it(`fails a test file even when the file catches the error from ${attempt}`, () => {
      const message = new RegExp(`some.test.js ${action}, .* list the file in test/quick/selection.ts`);
      const endGuard = forbidProcessesAndSockets('some.test.js');
      try {
        assert.throws(attempt, message);
      } finally {
        assert.throws(endGuard, message);
      }
    });
  }
});
