/**
 * Reads plain (unquoted) scalars as Docker's YAML parser does, including numbers with underscores, octal numbers with a leading zero, and binary and
 * hexadecimal numbers. Pure.
 */

export type Scalar = string | number | boolean | null;

const words: ReadonlyMap<string, Scalar> = new Map<string, Scalar>([
  ...['true', 'True', 'TRUE'].map((word) => [word, true] as const),
  ...['false', 'False', 'FALSE'].map((word) => [word, false] as const),
  ...['', '~', 'null', 'Null', 'NULL'].map((word) => [word, null] as const),
]);

const wholeNumber = /^([-+]?)(?:0([xbo])([\da-f]+)|(0[0-7]*)|([1-9]\d*))$/i;
const decimalNumber = /^[-+]?(?:\.\d+|\d+(?:\.\d*)?)(?:e[-+]?\d+)?$/i;
const longestNumber = 400;

/**
 * Returns the value of a plain scalar. A number is returned as a string if JavaScript and Docker would format it differently in a variable or label.
 * Docker writes `1e6` as 1e+06, and keeps all digits of large ids.
 */
export function readPlainScalar(source: string): Scalar {
  const word = words.get(source);
  if (word !== undefined) return word;
  if (!/^[-+.\d]/.test(source) || source.length > longestNumber) return source;
  const digits = source.startsWith('.') ? source : source.replaceAll('_', '');
  const whole = wholeNumberOf(digits);
  if (whole !== undefined) return Number.isSafeInteger(Number(whole)) ? Number(whole) : String(whole);
  const value = Number(digits);
  if (!decimalNumber.test(digits) || !Number.isFinite(value)) return source;
  const text = decimalText(value);
  return text === String(value) ? value : text;
}

/** Returns undefined when `digits` is not an integer or doesn't fit into 64 bits. Docker rounds such large numbers. */
function wholeNumberOf(digits: string): bigint | undefined {
  const [, sign, base, inBase, octal, decimal] = wholeNumber.exec(digits) ?? [];
  const text = inBase !== undefined ? `0${base!.toLowerCase()}${inBase}` : octal ? `0o0${octal}` : decimal;
  if (text === undefined || (inBase && !isInBase(base!.toLowerCase(), inBase))) return undefined;
  const value = sign === '-' ? -BigInt(text) : BigInt(text);
  return value >= -(2n ** 63n) && value < 2n ** (sign === '' ? 64n : 63n) ? value : undefined;
}

function isInBase(base: string, digits: string): boolean {
  return base === 'x' || (base === 'o' ? /^[0-7]+$/ : /^[01]+$/).test(digits);
}

/** Formats a float as Go does, using an exponent for values below 0.0001 and for values of a million or more. */
function decimalText(value: number): string {
  const [mantissa, exponent] = value.toExponential().split('e') as [string, string];
  const power = Number(exponent);
  if (value === 0 || (power >= -4 && power < 6)) return String(value);
  return `${mantissa}e${power < 0 ? '-' : '+'}${String(Math.abs(power)).padStart(2, '0')}`;
}
