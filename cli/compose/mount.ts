/** Parses mounts: `[source:]target[:options]` and the long form. */
import type { Mount } from '../../proto/objects/objects.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { parseBytes } from '../../proto/syntax/quantity.ts';
import type { ComposeService } from './schema.ts';
import type { Tree } from './yaml/yaml-tree.ts';

/** A mount in a compose file. `source` is a path or the key of a volume in the file. */
export interface ComposeMount extends Exclude<NonNullable<ComposeService['volumes']>[number], string> {
  /** Options of the short form that have no effect. */
  readonly ignored?: readonly string[];
}

const propagations = ['private', 'rprivate', 'shared', 'rshared', 'slave', 'rslave'];
const consistencies = ['consistent', 'cached', 'delegated'];

/** Converts the short form to the long one. */
export function parseShortMount(text: string): ComposeMount {
  const parts = text.split(':');
  if (text === '' || parts.some((part) => part === '') || parts.length > 3) {
    throw new ShoalError(
      'invalid-argument',
      `invalid volume ${JSON.stringify(text)}: write [source:]target[:options]`,
    );
  }
  if (parts.length === 1) return { type: 'volume', target: parts[0]! };
  const [source, target, options] = parts;
  const type = /^[./~]/.test(source!) ? 'bind' : 'volume';
  const mount: ComposeMount = { type, source, target: target! };
  const ignored: string[] = [];
  for (const option of (options ?? '').split(',').filter((one) => one !== '')) {
    if (option === 'ro') mount.read_only = true;
    else if (option === 'rw') mount.read_only = false;
    else if (option === 'nocopy' && type === 'volume') mount.volume = { nocopy: true };
    else if (propagations.includes(option) && type === 'bind') mount.bind = { propagation: option };
    else if (consistencies.includes(option)) mount.consistency = option;
    else ignored.push(option);
  }
  return ignored.length === 0 ? mount : { ...mount, ignored };
}

/** The options that the engine sets on every tmpfs mount by default. */
const tmpfsDefaults = ['rw', 'noexec', 'nosuid', 'nodev'];

/** Parses an item of `tmpfs:`, such as `/run` or `/run:size=64m,mode=1770`. `ignored` lists options without effect. */
export function parseTmpfs(text: string): { mount: Mount; ignored: readonly string[] } {
  const [target, options = ''] = text.split(':');
  const TmpfsOptions: NonNullable<Mount['TmpfsOptions']> = {};
  const ignored: string[] = [];
  let isReadOnly = false;
  for (const option of options.split(',').filter((one) => one !== '')) {
    const [name, value = ''] = option.split('=');
    if (name === 'size') TmpfsOptions.SizeBytes = parseBytes(value);
    else if (name === 'mode' && /^[0-7]+$/.test(value)) TmpfsOptions.Mode = Number.parseInt(value, 8);
    else if (option === 'ro') isReadOnly = true;
    else if (!tmpfsDefaults.includes(option)) ignored.push(option);
  }
  const mount: Mount = {
    Type: 'tmpfs',
    Target: target!,
    ...(isReadOnly ? { ReadOnly: true } : {}),
    ...(Object.keys(TmpfsOptions).length === 0 ? {} : { TmpfsOptions }),
  };
  return { mount, ignored };
}

/** When files are merged, a mount is identified by its target path. */
export function mountTarget(tree: Tree): string | undefined {
  if (tree.kind === 'scalar') {
    const parts = String(tree.value).split(':');
    return parts[1] ?? parts[0];
  }
  const target = tree.kind === 'map' ? tree.entries.get('target')?.value : undefined;
  return target?.kind === 'scalar' ? String(target.value) : undefined;
}
