/**
 * Reads the files of `stack deploy --env-file`, which have the format of Compose's `.env`: quotes, comments, `export` and
 * variables in values. `stack deploy` doesn't require the Compose plugin, so it can't use the plugin's parser. Pure.
 */
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { interpolate, type Variables } from '../interpolate.ts';

const skipped = /(?:\s+|#.*)*/y;
const assignment =
  /(?:export[ \t]+)?([\w.[\]-]+)[ \t]*(?:[=:][ \t]*(?:'((?:\\.|[^'\\])*)'|"((?:\\.|[^"\\])*)"|(?!["' \t])([^\n]*))|(?=\n|$))/sy;
const escapes: Variables = { n: '\n', r: '\r', t: '\t', $: '$$', '"': '"', '\\': '\\' };

/** Adds the files' variables to `shell`. The shell's variables win, and later files override earlier files. */
export function withDotEnv(shell: Variables, files: readonly { path: string; content: string }[]) {
  const variables = { ...shell };
  const warnings: string[] = [];
  for (const { path, content } of files) {
    const text = content.replaceAll('\r\n', '\n');
    for (let at = endOfSkipped(text, 0); at < text.length; at = endOfSkipped(text, assignment.lastIndex)) {
      // Messages give only the line's number, because the line may contain a password.
      const located = (what: string) => `${path}:${text.slice(0, at).split('\n').length}: ${what}`;
      const fault = (what: string) => new ShoalError('invalid-argument', located(what));
      assignment.lastIndex = at;
      const [, name, single, double, plain] = assignment.exec(text) ?? [];
      if (name === undefined) throw fault('write NAME=value, and close every quote');
      const template = templateOf(single, double, plain);
      if (template === undefined || Object.hasOwn(shell, name)) continue;
      const value = interpolate(template, variables);
      if (!value.ok)
        throw fault(
          `a variable in the value of ${name} can't be resolved: put the value in single quotes to keep its $`,
        );
      if (value.unset.length > 0)
        warnings.push(
          located(
            `the value of ${name} has a variable that is not set, and loses that part: put the value in single quotes to keep its $`,
          ),
        );
      variables[name] = value.text;
    }
  }
  return { variables, warnings };
}

function endOfSkipped(text: string, from: number): number {
  skipped.lastIndex = from;
  return from + skipped.exec(text)![0].length;
}

/** Converts a value to the syntax of `interpolate`, where a `$` that starts no variable has to be doubled. */
function templateOf(single?: string, double?: string, plain?: string): string | undefined {
  if (single !== undefined) return single.replaceAll("\\'", "'").replaceAll('$', '$$$$');
  const text =
    double?.replace(/\\(.)/g, (whole, char: string) => escapes[char] ?? whole) ??
    plain?.replace(/ #.*/, '').trimEnd();
  return text?.replace(/\$\$|\$(?![{A-Za-z_])/g, '$$$$');
}

/** Returns every word of the compose files that may name a variable. Only a word that an environment has is known to be one. */
export function usedVariables(composeTexts: readonly string[]): string[] {
  const text = composeTexts.join('\n').replace(/^[ \t]*#.*|\$\$/gm, '');
  const uses = [
    /\$\{?(\w+)/g,
    // A name without a value, as in `environment: [NAME]` or `NAME:`, takes its value from the environment too.
    /(?:[-[,]|environment:)[ \t]*["']?(\w+)["']?[ \t]*(?=\r?$|[\],}#])/gm,
    /\b(\w+)["']?:[ \t]*(?:null|~)?(?=[ \t]*(?:\r?$|[,}#]))/gm,
  ];
  return [...new Set(uses.flatMap((use) => [...text.matchAll(use)].map(([, name]) => name!)))];
}

/** Returns the variables in a `.env` file that the compose files use and that `shell` doesn't set. */
export function unreadVariables(dotEnv: string, composeTexts: readonly string[], shell: Variables): string[] {
  const used = new Set(usedVariables(composeTexts));
  const defined = [...dotEnv.matchAll(/^[ \t]*(?:export[ \t]+)?(\w+)[ \t]*[=:]/gm)].map((match) => match[1]!);
  return [...new Set(defined)].filter((name) => used.has(name) && !Object.hasOwn(shell, name));
}

/** Whether the `running` specs are like the specs `without` some variables, wherever those variables make a difference. */
export function doesWithout(
  running: readonly ServiceSpec[],
  withValues: readonly ServiceSpec[],
  without: readonly ServiceSpec[],
): boolean {
  const valuesOf = (specs: readonly ServiceSpec[]) =>
    new Set(specs.flatMap((spec) => leavesOf(spec, spec.Name)));
  const [present, given, defaults] = [valuesOf(running), valuesOf(withValues), valuesOf(without)];
  return (
    [...given].every((value) => defaults.has(value) || !present.has(value)) &&
    [...defaults].every((value) => given.has(value) || present.has(value))
  );
}

/** Lists each value with its path. A running image has a digest, so only the label with the image's name is compared. */
function leavesOf(value: unknown, path: string): string[] {
  if (Array.isArray(value)) return value.flatMap((item) => leavesOf(item, path));
  if (typeof value !== 'object' || value === null) return [`${path}=${value}`];
  return Object.entries(value).flatMap(([key, field]) =>
    key === 'Image' ? [] : leavesOf(field, `${path}.${key}`),
  );
}
