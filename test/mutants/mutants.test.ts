/** Checks that the list of planted bugs matches the code. `npm run mutants` checks that the tests catch each bug. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { transformSync } from 'esbuild';
import { mutants } from './mutants.ts';
import { planted } from './plant.ts';

// This file runs from dist/test/mutants.
const manager = resolve(import.meta.dirname, '../../manager');

describe('planted bugs', () => {
  it('are numerous and have unique names', () => {
    assert.ok(mutants.length >= 40);
    assert.equal(new Set(mutants.map(({ name }) => name)).size, mutants.length);
  });

  for (const mutant of mutants) {
    it(`${mutant.name}: can be planted`, () => {
      const text = readFileSync(resolve(manager, mutant.file), 'utf8');
      const changed = planted(text, mutant);
      assert.notEqual(changed, text);
      // Throws when the changed code has a syntax error.
      transformSync(changed, { loader: 'js' });
    });
  }
});
