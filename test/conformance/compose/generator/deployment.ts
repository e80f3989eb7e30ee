// biome-ignore-all lint/suspicious/noTemplateCurlyInString: variables of compose files, not of this one
/** Generates what `stack deploy` reads: compose files that override each other, and the files that they name. */
import * as fc from 'fast-check';
import { assignments } from './deploy-section.ts';
import { dictionary, map, number, oddity, pick, some, text, words } from './scalars.ts';
import { service } from './service.ts';
import { type Node, scalarCount, withScalar } from './yaml-text.ts';

export interface Deployment {
  /** The compose files, in the order of `-c`. */
  readonly files: readonly Node[];
  /** The texts of the other files, by their names. */
  readonly others: Readonly<Record<string, string>>;
}

/** Objects that exist before the deployment. */
export const outside = ['outside', 'other'] as const;

const external = fc.constantFrom<Node>(
  { external: 'true' },
  { external: 'true', name: 'other' },
  { external: { name: 'other' } },
);
const driverOptions = dictionary(pick('type', 'o'), fc.oneof(text, number));

const network = (key: string) =>
  fc.oneof(
    pick('', '{}'),
    some({
      name: pick(`${key}-\${NUMBER}`, `"${key}-1"`),
      driver: pick('overlay'),
      driver_opts: fc.constantFrom<Node>(
        { encrypted: '""' },
        { encrypted: '"true"' },
        { 'com.docker.network.driver.mtu': '1400' },
      ),
      attachable: pick('true', 'false'),
      internal: pick('true', '${FLAG}'),
      labels: assignments(),
      ipam: some({
        driver: pick('default'),
        config: fc.constant([{ subnet: '10.9.0.0/24' }]),
      }),
      external: pick('false'),
      'x-note': text,
    }),
  );

const volume = (key: string) =>
  fc.oneof(
    pick('', 'null'),
    some({
      name: pick(`${key}-\${TAG}`, key),
      driver: pick('local', '"nfs"'),
      driver_opts: driverOptions,
      labels: assignments(),
      external: pick('false'),
    }),
  );

/** Generates a secret or config. No two generated objects have the same name. */
const data = (key: string) =>
  map(
    { file: pick('a.txt', './b.txt', '"a.txt"') },
    {
      name: pick(`${key}-\${TAG}`, `"${key}.1"`),
      labels: assignments(),
      template_driver: pick('golang'),
      external: pick('false'),
    },
  );

/** The objects that the first file and the second file define. The files share no object, because Docker would use only the later definition. */
const definitions = [
  {
    networks: map({ front: network('front'), back: network('back'), outside: external }),
    volumes: map({ data: volume('data'), logs: volume('logs'), outside: external }),
    secrets: map({ key: data('key'), token: data('token'), outside: external }),
    configs: map({ motd: data('motd'), page: data('page'), outside: external }),
  },
  {
    networks: map({ added: network('added') }),
    volumes: map({ added: volume('added') }),
    secrets: map({ added: data('added') }),
    configs: map({ added: data('added') }),
  },
  {},
] as const;

/** Values that the rest of a file refers to. */
const anchors = map({
  word: text.filter((one) => one !== '*word').map((one) => `&word ${one}`),
  number: number.filter((one) => one !== '*number').map((one) => `&number ${one}`),
  common: service(true).map((one) => ({ ...withoutMerge(one as Record<string, Node>), '&': 'common' })),
});

function withoutMerge({ '<<': _, ...rest }: Record<string, Node>): Record<string, Node> {
  return rest;
}

function composeFile(index: 0 | 1 | 2): fc.Arbitrary<Node> {
  const services = fc.dictionary(pick('web', 'db', 'worker'), service(index === 0), {
    minKeys: index === 0 ? 3 : 1,
    noNullPrototype: true,
  });
  return map({ services, ...definitions[index] }, { version: pick('"3"', "'3.13'") });
}

/** Adds the YAML anchors to a generated file. */
function withAnchors(file: fc.Arbitrary<Node>): fc.Arbitrary<Node> {
  return fc
    .tuple(anchors, file)
    .map(([values, node]) => ({ 'x-values': values, ...(node as Record<string, Node>) }));
}

const environmentLine = fc.oneof(
  words('A=1 A=2 B="quoted" EMPTY= TAG= TAG UNSET EMPTY WORDS A=a=b E=é F=$TAG G=${TAG} K=\\n a.b-c=1 #x'),
  pick('', ' C=indented', 'D= spaces around ', '# comment', 'H=x # y', '\tI=tab', "J='single'"),
);
const environmentFile = fc
  .tuple(fc.array(environmentLine, { maxLength: 6 }), pick('\n', '\r\n'), pick('', '\ufeff'))
  .map(([lines, end, mark]) => mark + lines.join(end));

const files = fc
  .tuple(withAnchors(composeFile(0)), withAnchors(composeFile(1)), withAnchors(composeFile(2)), pick(1, 2, 3))
  .map(([first, second, third, count]) => [first, second, third].slice(0, count));

/** In half of the deployments, one scalar is replaced by an arbitrary scalar. */
const filesWithOddity = fc
  .tuple(files, fc.option(fc.tuple(fc.nat(10_000), oddity), { freq: 2, nil: undefined }))
  .map(([all, odd]) => (odd ? (withScalar(all, odd[0] % scalarCount(all), odd[1]) as Node[]) : all));

export const deployment: fc.Arbitrary<Deployment> = fc
  .record({ all: filesWithOddity, a: environmentFile, b: environmentFile })
  .map(({ all, a, b }) => ({
    files: all,
    others: { 'a.env': a, 'b.env': b, 'a.txt': 'text of a\n', 'b.txt': 'text of b' },
  }));
