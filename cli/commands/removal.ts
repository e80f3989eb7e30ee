/** The `rm` subcommand for objects that are removed with one request each. */

import type { Command } from 'commander';
import { type Context, forEach, removeCommand } from '../client/command-context.ts';
import { print } from '../output/output.ts';

export function addRemove(noun: Command, context: Context, path: string): void {
  removeCommand(noun, `remove one or more ${noun.name()}s`)
    .argument('<name...>')
    .action((names: string[]) => removeAll(context, path, names));
}

export function removeAll(context: Context, path: string, names: readonly string[]): Promise<void> {
  return forEach(names, async (name) => {
    await context.client().delete(`${path}/${encodeURIComponent(name)}`);
    print(name);
  });
}
