/** Finds a program's single-file bundle (built by deploy/bundle.ts), which Node loads faster than separate modules. */
import { existsSync } from 'node:fs';

/** Returns the URL of the bundle for `program`, a module in this folder, or undefined when no bundle exists. */
export function bundledProgram(program: string): string | undefined {
  const url = new URL(`./bundle/${program}.js`, import.meta.url);
  return existsSync(url) ? url.href : undefined;
}
