/** Extracts the commands from the manual, so that a test fails when a page becomes wrong. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { repositoryRoot } from '../lab.ts';

function sectionOf(page: string, heading: string): string {
  // A page's title begins with a capital, and the comment at the top of a block doesn't.
  const sections = readFileSync(join(repositoryRoot, page), 'utf8').split(/^##+ |^# (?=[A-Z])/m);
  return sections.find((section) => section.startsWith(`${heading}\n`)) ?? '';
}

/** The fenced blocks below `heading`. The first line of each says where it runs, such as `# on h1`. */
export function blocksIn(page: string, heading: string): { where: string; script: string }[] {
  const blocks = [...sectionOf(page, heading).matchAll(/^```sh\n# (.*)\n([^`]+)```$/gm)];
  assert.notDeepEqual(blocks, [], `${page} has no commands below "${heading}"`);
  return blocks.map(([, where, script]) => ({ where: where!, script: script! }));
}

/** The lines of the indented code blocks below `heading` that match `pattern`, without comments. */
export function commandsIn(page: string, heading: string, pattern: RegExp): string[] {
  const commands = sectionOf(page, heading)
    .split('\n')
    .filter((line) => /^ {4}\S/.test(line))
    .map((line) => line.replace(/ +# .*/, '').trim())
    .filter((line) => pattern.test(line));
  assert.notDeepEqual(commands, [], `${page} has no command like ${pattern} below "${heading}"`);
  return commands;
}

/** The README's commands that match `pattern`. */
export function readmeCommands(pattern: RegExp): string[] {
  const commands = commandsIn('README.md', 'Everyday commands', pattern);
  assert.doesNotMatch(commands.join('\n'), /acme/, 'this command would contact a public authority');
  return commands;
}

/** Returns a step of the tutorial that runs on the user's own machine. The README must begin with the same command. */
export function firstStep(heading: '1. Install the client' | '2. Create the cluster'): string {
  const { where, script } = blocksIn('docs/getting-started.md', heading)[0]!;
  assert.equal(where, 'on your machine');
  const beginning = readFileSync(join(repositoryRoot, 'README.md'), 'utf8').split(/^## /m)[0]!;
  assert.ok(beginning.includes(`    ${script.split('\n')[0]}\n`), `the README lacks ${script}`);
  return script.replaceAll('10.77.0.', '10.0.0.');
}

/** Returns the README's commands for HTTPS, with flags that select the test's own certificate authority. */
export function readmeHttpsCommands(authorityFlags: readonly string[]): string[] {
  assert.ok(authorityFlags.includes('--acme-directory'));
  return commandsIn('README.md', 'A host name with HTTPS', /./).map((line) =>
    line.replace('--acme-agree', `$& ${authorityFlags.join(' ')}`),
  );
}

/** Returns the script that sets up a firewall for a cluster. `nodes` is the subnet of the nodes' addresses. */
export function firewallScript(firewall: 'ufw' | 'firewalld', nodes: string): string {
  return commandsIn('docs/setup.md', firewall, /./).join('\n').replaceAll('10.77.0.0/24', nodes);
}
