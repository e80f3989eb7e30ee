/** Reads sizes and numbers of processors as Docker does, and writes sizes. Pure. */
import { ShoalError } from '../runtime/errors.ts';

const sizeUnits = 'bkmgtp';

/**
 * Parses a size such as `50M`, `1.5gb` or `1024` to bytes. Units are powers of 1024, and fractions of a byte are cut off. Throws
 * 'invalid-argument'.
 */
export function parseBytes(text: string): number {
  const [, amount, unit] = /^(\d+(?:\.\d*)?|\.\d+) ?(?:([kmgtp])(?:i?b)?|b)?$/i.exec(text.trim()) ?? [];
  if (amount === undefined)
    throw invalid(`invalid size ${JSON.stringify(text)}: write a number with a unit, such as 512M or 1G`);
  const power = unit === undefined ? 0 : sizeUnits.indexOf(unit.toLowerCase());
  return checkRange(Math.floor(Number(amount) * 1024 ** power), text);
}

const binaryUnits = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];

/** Converts bytes to the largest unit in which the amount is at least 1. */
function scaled(bytes: number, units = binaryUnits): [amount: number, unit: string] {
  const power = units.findLastIndex((_, at) => at === 0 || bytes >= 1024 ** at);
  return [bytes / 1024 ** power, units[power]!];
}

/** Formats a size for messages and the dashboard, such as `512 MiB` or `1.5 GiB`. */
export function formatSize(bytes: number, decimals: number): string {
  const [amount, unit] = scaled(bytes, binaryUnits.slice(0, -1));
  return `${Number(amount.toFixed(decimals))} ${unit}`;
}

/** Formats a size as the docker CLI does, such as `512MiB` or `1.5GiB`. */
export function binarySize(bytes: number): string {
  const [amount, unit] = scaled(bytes);
  return `${Number(amount.toPrecision(4))}${unit}`;
}

/** Parses a CPU count such as `0.5` or `1/2` to units of 10⁻⁹ processors. Throws 'invalid-argument'. */
export function parseCpus(text: string): number {
  const [, dividend, divisor] = /^(\d{1,9})\/(\d{1,9})$/.exec(text) ?? [];
  const quotient = (Number(dividend) * 1e9) / Number(divisor);
  if (dividend !== undefined && Number.isInteger(quotient)) return checkRange(quotient, text);
  const match = /^(?=\.?\d)\d*\.?(\d*)(?:e([+-]?\d{1,2}))?$/i.exec(text.trim());
  if (!match)
    throw invalid(`invalid number of CPUs ${JSON.stringify(text)}: write a number such as 0.5 or 2`);
  const [, decimals = '', exponent = '0'] = match;
  if (decimals.replace(/0+$/, '').length - Number(exponent) > 9)
    throw invalid(`${JSON.stringify(text)} CPUs is too precise: write at most nine decimals`);
  return checkRange(Math.round(Number(text) * 1e9), text);
}

/** Rejects numbers that are too large for the API to read exactly. */
function checkRange(value: number, text: string): number {
  if (value < 2 ** 53) return value;
  throw invalid(`${JSON.stringify(text)} is too large: write a smaller number`);
}

function invalid(message: string): ShoalError {
  return new ShoalError('invalid-argument', message);
}
