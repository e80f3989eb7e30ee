/** The commands that README.md and docs/install.md show, so that a test fails when a page stops being true. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { repositoryRoot } from '../lab.ts';

/** The lines of the indented code blocks below `heading` that match `pattern`, without comments. */
function commandsIn(page: string, heading: string, pattern: RegExp): string[] {
  const sections = readFileSync(join(repositoryRoot, page), 'utf8').split(/^#+ /m);
  const commands = (sections.find((section) => section.startsWith(`${heading}\n`)) ?? '')
    .split('\n')
    .filter((line) => /^ {4}\S/.test(line))
    .map((line) => line.replace(/ +# .*/, '').trim())
    .filter((line) => pattern.test(line));
  assert.notDeepEqual(commands, [], `${page} has no command like ${pattern} below "${heading}"`);
  return commands;
}

/** The README's commands that match `pattern`. Those for one host begin with a prompt such as `h1$`. */
export function readmeCommands(pattern: RegExp): string[] {
  const commands = commandsIn('README.md', 'A cluster of three machines', pattern);
  assert.doesNotMatch(commands.join('\n'), /acme/, 'this command would contact a public authority');
  return commands;
}

/** The README's commands for HTTPS, without prompts, and with the flags that choose an authority of the test's own. */
export function readmeHttpsCommands(authorityFlags: readonly string[]): string[] {
  assert.ok(authorityFlags.includes('--acme-directory'));
  return commandsIn('README.md', 'A host name with HTTPS', /./).map((line) =>
    line.replace(/^h\d\$ /, '').replace('--acme-agree', `$& ${authorityFlags.join(' ')}`),
  );
}

/** The script that sets up a firewall for a cluster whose nodes have their addresses in the subnet `nodes`. */
export function firewallScript(firewall: 'ufw' | 'firewalld', nodes: string): string {
  return commandsIn('docs/install.md', firewall, /./).join('\n').replaceAll('10.77.0.0/24', nodes);
}
