/** Reads the command lines of the project's own tools. */
import { type ParseArgsConfig, parseArgs } from 'node:util';

/**
 * Parses the command line. Prints `usage` and exits for `--help` (exit code 0) and for options that `config` does not have (exit
 * code 2, with the reason).
 */
export function commandLine<T extends ParseArgsConfig>(
  usage: string,
  config: T,
): ReturnType<typeof parseArgs<T>> {
  if (process.argv.slice(2).some((word) => word === '--help' || word === '-h')) {
    console.log(usage);
    process.exit(0);
  }
  try {
    return parseArgs(config);
  } catch (error) {
    console.error(error instanceof Error ? error.message : error);
    console.error(usage);
    process.exit(2);
  }
}

/** Parses the value of `--flag` as a positive number. Exits with code 2 for any other value. */
export function numberAbove0(flag: string, text: string): number {
  const number = Number(text);
  if (Number.isFinite(number) && number > 0) return number;
  console.error(`--${flag} takes a number above 0, not ${text}`);
  process.exit(2);
}

/** Like numberAbove0, but for whole numbers. */
export function countAbove0(flag: string, text: string): number {
  const number = numberAbove0(flag, text);
  if (Number.isSafeInteger(number)) return number;
  console.error(`--${flag} takes a whole number, not ${text}`);
  process.exit(2);
}
