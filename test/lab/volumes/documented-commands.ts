/** Runs the commands from the documentation on volumes on a lab host, so that the tests fail when a page is wrong. */
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type LabHost, repositoryRoot } from '../lab.ts';

const pages = ['docs/getting-started.md', 'docs/backups.md'];

export const documentedTarget = 's3:https://s3.example.com/shoal';

/** The block of commands that contains `text`, with the example's values replaced. */
export function documented(text: string, values: Readonly<Record<string, string>>): string {
  const page = pages.map((name) => readFileSync(join(repositoryRoot, name), 'utf8')).join('\n');
  const allBlocks = page.match(/(^ {4}.*\n)+|(?<=^```sh\n)[^`]+/gm) ?? [];
  const blocks = allBlocks.filter((block) => block.includes(text));
  assert.equal(blocks.length, 1, `${pages.join(', ')} must have one block with "${text}"`);
  let script = blocks[0]!.replace(/^ {4}/gm, '');
  for (const [example, value] of Object.entries(values)) {
    assert.ok(script.includes(example), `${example} is not in:\n${script}`);
    script = script.replaceAll(example, value);
  }
  return script;
}

/** The directory in which runAsRoot runs its scripts. */
export function homeOf(host: LabHost): string {
  const home = join(dirname(host.dataDir), 'home');
  mkdirSync(join(home, 'bin'), { recursive: true });
  return home;
}

/** Runs a script that may use `shoal`, and stops at the first error. The directory `programs` comes first in its PATH. */
export async function runAsRoot(host: LabHost, script: string, programs?: string): Promise<string> {
  const home = homeOf(host);
  const shoal = `#!/bin/sh\nexec ${process.execPath} ${repositoryRoot}/dist/cli/shoal.js -H unix://${host.shoalSocket} "$@"\n`;
  writeFileSync(join(home, 'bin/shoal'), shoal, { mode: 0o755 });
  const start = `cd ${home}; export HOME=${home} PATH=${programs ? `${programs}:` : ''}${home}/bin:$PATH`;
  return (await host.exec('sh', '-ec', `${start}\n${script}`)).stdout;
}
