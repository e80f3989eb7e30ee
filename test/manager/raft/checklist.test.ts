/** Checks that each etcd raft test in test/conformance/raft/checklist.md is mapped to an existing Shoal test. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { describeWithCorpus } from '../../corpus.ts';

// This file runs from dist/test/manager/raft.
const root = resolve(import.meta.dirname, '../../../..');
const page = readFileSync(join(root, 'test/conformance/raft/checklist.md'), 'utf8');

interface Row {
  readonly property: string;
  readonly file: string;
  readonly title: string;
}

const rows = [...page.matchAll(/^\| (Test\w+) +\| ([a-z-]+): (.*?) +\|$/gm)].map(
  ([, property = '', file = '', title = '']): Row => ({ property, file, title }),
);

describe('the checklist of raft properties', () => {
  it('has a row for each of etcd’s 26 tests of the Raft paper and its 118 other tests', () => {
    assert.equal(rows.length, 26 + 118);
    assert.equal(new Set(rows.map(({ property }) => property)).size, rows.length);
  });

  it('names tests that exist', () => {
    for (const { property, file, title } of rows) {
      const text = readFileSync(join(root, 'test/manager/raft/core', `${file}.test.ts`), 'utf8');
      const isThere = [title, title.replaceAll("'", "\\'")].some((words) =>
        ["'", '"', '`'].some((quote) => text.includes(`${quote}${words}${quote}`)),
      );
      assert.ok(isThere, `${property}: no test "${title}" in ${file}.test.ts`);
    }
  });
});

describeWithCorpus('the checklist of raft properties', 'checklists', (lists) => {
  for (const name of ['raft_paper_test', 'raft_test']) {
    it(`lists every test of etcd's ${name}`, () => {
      const list = readFileSync(join(lists, `raft-checklist-${name}.md`), 'utf8');
      for (const [, property] of list.matchAll(/^- (Test\w+)/gm)) {
        assert.ok(
          rows.some((row) => row.property === property),
          property,
        );
      }
    });
  }
});
