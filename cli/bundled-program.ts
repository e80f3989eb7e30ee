/** Finds a program's single-file bundle (built by deploy/bundle.ts), which Node loads faster than separate modules. */

/** Exits if Node is too old. The entry points call this first, so they and this file must also load on older versions. */
export function requireSupportedNode(): void {
  if (Number.parseInt(process.versions.node, 10) >= 26) return;
  console.error(`Shoal needs Node.js 26 or newer, but ${process.execPath} is ${process.version}.`);
  process.exit(1);
}

/** Returns the URL of the bundle for `program`, a module in this folder, or that of the module itself when no bundle exists. */
export function programUrl(program: string): string {
  const url = new URL(`./bundle/${program}.js`, import.meta.url);
  // An import would also load the module's streams and promises, which takes milliseconds.
  const isBundled = process.getBuiltinModule('node:fs').existsSync(url);
  return isBundled ? url.href : import.meta.url.replace(/bundled-program(?=\.\w+$)/, program);
}

/** These commands have programs of their own in `daily/`, each in one small file. Loading all commands would take a third of their time. */
export const dailyCommands = ['compose', 'node', 'service', 'stack'];

/** Returns the program that runs a command line of `shoal`. */
export function clientProgramFor(words: readonly string[]): string {
  if (words[0] === '__connect') return 'connect-program';
  const command = commandWordOf(words);
  return dailyCommands.includes(command) ? `daily/${command}` : 'shoal-program';
}

/** Returns the first word after the flags that choose a cluster. */
export function commandWordOf([word = '', ...rest]: readonly string[]): string {
  if (/^(-H|--host|-c|--context)$/.test(word)) return commandWordOf(rest.slice(1));
  return /^(-H|--host=|-c|--context=)/.test(word) ? commandWordOf(rest) : word;
}

/** Node then compiles the program only once. The cache holds code, so its place must not come from variables that sudo may have passed on. */
export function useCompileCache(): void {
  try {
    const { homedir } = process.getBuiltinModule('node:os').userInfo();
    process.getBuiltinModule('node:module').enableCompileCache(`${homedir}/.cache/shoal/compiled`);
  } catch {
    // The user of a container may have no account.
  }
}
