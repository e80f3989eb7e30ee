/**
 * Tests the consensus core with etcd's text scenarios from the corpus, and with this project's scenarios. `npm run scenarios --
 * --rewrite FILE` updates the latter.
 */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { describeWithCorpus } from '../../corpus.ts';
import { runScenarioFile, withoutLogLines } from './scenario-file.ts';

// This file runs from dist/test/conformance/raft.
const root = path.resolve(import.meta.dirname, '../../../..');
const own = path.join(root, 'test/scenarios/raft');

function filesIn(folder: string): string[] {
  const files = fs.readdirSync(folder).filter((name) => name.endsWith('.txt'));
  assert.ok(files.length > 0, `${folder} has no scenarios`);
  return files.sort();
}

const folders = ['quorum', 'confchange', 'interaction'];

describeWithCorpus('consensus core: etcd scenarios', 'etcd-raft', (corpus) => {
  for (const folder of folders) {
    for (const file of filesIn(path.join(corpus, folder))) {
      it(`${folder}/${file}`, () => {
        runScenarioFile(path.join(corpus, folder, file), { normalise: withoutLogLines });
      });
    }
  }
});

describe('consensus core: own scenarios', () => {
  for (const file of filesIn(own)) {
    it(file, () => {
      runScenarioFile(path.join(own, file), {});
    });
  }
});
