/** Locates the corpus for all tests: test data from Docker and etcd that is not part of this repository. docs/contributing/testing.md describes its contents. */
import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';

// This file runs from dist/test.
const defaultCorpus = resolve(import.meta.dirname, '../../../shared/corpus');

/** The directory in SHOAL_CORPUS is used even if it is missing, so that a typo fails the tests instead of skipping them. */
export const corpus = process.env.SHOAL_CORPUS
  ? resolve(process.env.SHOAL_CORPUS)
  : existsSync(defaultCorpus)
    ? defaultCorpus
    : undefined;

export const whyNoCorpus = `SHOAL_CORPUS is not set, and ${defaultCorpus} does not exist`;

const placeholders = new WeakSet<Mocha.Test>();

/**
 * Like `describe`, for tests that need a folder of the corpus; `define` gets the folder's path. Many of these tests are generated from the data. Without
 * the corpus, a single skipped test stands for the whole group.
 */
export function describeWithCorpus(title: string, folder: string, define: (path: string) => void): void {
  describe(title, () => {
    if (corpus === undefined) placeholders.add(it(`(needs ${folder}/)`));
    else define(join(corpus, folder));
  });
}

/** Whether `test` is the placeholder for a group of tests that could not run without the corpus. */
export function isCorpusPlaceholder(test: Mocha.Test): boolean {
  return placeholders.has(test);
}
