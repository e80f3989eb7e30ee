// The daemon has loaded this for its own certificates before it needs the library.
import 'reflect-metadata';
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

const folder = new URL('../../cli/bundle/', import.meta.url);
const read = (name: string) => readFileSync(new URL(name, folder), 'utf8');
const imported = (text: string, pattern: RegExp) => [...text.matchAll(pattern)].map((match) => match[1]!);

describe('deploy: the bundled daemon', () => {
  it('keeps the ACME library in a separate file that is loaded only on demand', async () => {
    const program = read('shoald-program.js');
    const hasLibrary = (text: string) => /^\/\/ .*node_modules\/(acme-client|axios|node-forge)\//m.test(text);
    const atStart = imported(program, /(?:from|^import) "(\.\/[^"]+)"/gm).map(read);
    assert.ok(atStart.length > 0 && ![program, ...atStart].some(hasLibrary));
    const name = imported(program, /import\("(\.\/[^"]+)"\)/g).find((one) => hasLibrary(read(one)));
    const { default: library } = await import(new URL(name!, folder).href);
    const key = await library.crypto.createPrivateEcdsaKey();
    const [, request] = await library.crypto.createCsr({ altNames: ['a.test'] }, key);
    assert.match(String(request), /BEGIN CERTIFICATE REQUEST/);
  });
});
