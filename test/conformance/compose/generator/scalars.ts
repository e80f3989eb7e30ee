// biome-ignore-all lint/suspicious/noTemplateCurlyInString: variables of compose files, not of this one
/** Scalars of generated compose files, in the notations that YAML and Docker know. */
import * as fc from 'fast-check';
import type { Node } from './yaml-text.ts';

/** The environment of both clients. Variables that have no value here are unset. */
export const environment: Readonly<Record<string, string>> = {
  HOME: '/home/me',
  EMPTY: '',
  TAG: '1.27',
  NUMBER: '3',
  FLAG: 'yes',
  WORDS: 'two words',
  HASH: '$apr1$Qx1$ab/',
};

export const pick = fc.constantFrom;

/** Text in every notation. */
export const text = fc.constantFrom(
  'plain',
  'two words',
  '"in quotes"',
  "'it''s'",
  '"tab\\tand \\u00e9 \\"quoted\\""',
  "''",
  '"7"',
  "'0440'",
  "'yes'",
  '|\n  first\n  second',
  '>-\n  folded\n  text',
  '${TAG}',
  '$TAG.x',
  '${TAG}-alpine',
  '${UNSET:-default}',
  '${EMPTY:-default}',
  '${EMPTY-default}',
  '${UNSET}',
  '"${WORDS}"',
  '"${HASH}"',
  'price:$$5',
  "'${UNSET:-$apr1$x}'",
  '*word',
  'a#b',
  'é',
  '日本語',
  'https://example.com/?a=b&c=d',
  'yes',
  'No',
  'on',
);

/** Numbers in every notation. */
export const number = words(
  '0 7 -1 +5 017 0o17 0x1F 0b101 1_000 089 1e3 1.50 .5 -0 1.0 5. 1:30 0.1e-7 6.02E23 1e-5 123456789.0 *number',
  '1234567890123456789 18446744073709551615 99999999999999999999999 0xFFFFFFFFFFFFFFFF 1e21 0.00001 1e100',
);

export const nothing = fc.constantFrom('', '~', 'null', 'Null');
export const boolean = words('true false True FALSE ${FLAG} ${UNSET:-off}');

/** Values that end up in a file by mistake, or out of habit from another tool. */
export const oddity = fc.oneof(
  text,
  number,
  nothing,
  boolean,
  words(
    '"1" "-5" "true" "08" "1.5" "3.0" "1e3" "0x10" "${NUMBER}" ${NUMBER} $NUMBER "" .inf -.Inf .nan !!float 2024-01-02',
    '10s 1h30m -1s 1d 100us 64M 64mb 1.5g 1GB 512MiB -1b 1,5 "%b" [] {} [a] [a,a] [1] [null] *nowhere @a',
    '${ $1 ${UNSET:?why} ${UNSET?} ${TAG:?} ${TAG:+x} ${a.b} ${UNSET:-} ${UNSET:-${TAG}} $$ $${TAG} "\\x00"',
  ),
  pick(
    '!!str 12',
    '!!int "3"',
    '!!float 3',
    '!!binary aGk=',
    '!own x',
    '{a: b}',
    '"1 GB"',
    '" 3"',
    '2024-01-02 10:00:00',
  ),
);

/** Picks one of the words in these lines. */
export function words(...lines: string[]): fc.Arbitrary<string> {
  return fc.constantFrom(...lines.flatMap((line) => line.split(' ')));
}

/** Generates a map with any subset of these keys. */
export function some(values: Readonly<Record<string, fc.Arbitrary<Node>>>): fc.Arbitrary<Node> {
  return fc.record(values, { requiredKeys: [], noNullPrototype: true }) as fc.Arbitrary<Node>;
}

/** Generates a map with all keys of the first argument and any subset of the keys of the second argument. */
export function map(
  required: Readonly<Record<string, fc.Arbitrary<Node>>>,
  others: Readonly<Record<string, fc.Arbitrary<Node>>> = {},
): fc.Arbitrary<Node> {
  const requiredKeys = Object.keys(required);
  return fc.record({ ...required, ...others }, { requiredKeys, noNullPrototype: true }) as fc.Arbitrary<Node>;
}

/** A map with up to three of these names. */
export function dictionary(names: fc.Arbitrary<string>, values: fc.Arbitrary<Node>): fc.Arbitrary<Node> {
  return fc.dictionary(names, values, { maxKeys: 3, noNullPrototype: true });
}

export const small = words('0 1 2 3 10 0x2 04 ${NUMBER}');
export const duration = words('"0" 10s 1m30s 1.5h 500ms "5s" ${UNSET:-3s} 1h0m0s .5s');
export const size = words('64M "128m" 1g 1.5GB 512MiB "67108864" 64mb 0.5G "100000k" 8000KB');
export const cpus = words(`'0.5' "2" '.25' "1.50" '\${NUMBER}' "0.001" "1e0" "1/2"`);
