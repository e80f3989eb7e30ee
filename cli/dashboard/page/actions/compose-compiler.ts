/** Compiles a compose file in the browser, with the code of the command line client. Managers only get specs. */
import { Buffer } from 'buffer/index.js';
import { compileCompose, omittedSecret } from '../../../../proto/compose/compose.ts';
import { variableName } from './environment-edit.ts';

// The compiler uses Node's Buffer.
Object.assign(globalThis, { Buffer });

export async function compile(
  name: string,
  content: string,
  variables: readonly string[],
  files: readonly File[],
) {
  const contents = new Map<string, Uint8Array>();
  for (const file of files) contents.set(file.name, new Uint8Array(await file.arrayBuffer()));
  // Browsers don't tell the directory of a file.
  const paths = new Map<string, string>();
  const readFile = (path: string) => {
    const base = path.split('/').at(-1)!;
    if ((paths.get(base) ?? path) !== path)
      throw new Error(`${paths.get(base)} has the same name; rename one of them`);
    paths.set(base, path);
    if (!contents.has(base)) throw new Error('choose it under "Referenced files"');
    return contents.get(base);
  };
  const environment = Object.fromEntries(
    variables.map((line) => {
      if (!line.includes('=')) throw new Error(`The variable ${line} has no value: write NAME=VALUE.`);
      return [variableName(line), line.slice(line.indexOf('=') + 1)];
    }),
  );
  const compiled = compileCompose({ files: [{ path: 'compose.yml', content }], environment, readFile }, name);
  if (compiled.refusals.length > 0) throw new Error(compiled.refusals.join('\n'));
  const omitted = compiled.secrets.find(({ Data }) => Data === btoa(omittedSecret));
  if (omitted)
    throw new Error(
      `The stored file does not have the content of secret ${omitted.Name}: write it in place of "${omittedSecret}".`,
    );
  return compiled;
}
