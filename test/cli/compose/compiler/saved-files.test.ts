/** Tests compose files as saved by editors and Windows programs, or pasted from web pages and chats. */
import assert from 'node:assert/strict';
import { decodeTextFile } from '../../../../proto/syntax/text-file.ts';
import { compile, complaints, web } from './files.ts';

const files: Readonly<Record<string, string>> = {
  'settings as text': [
    '# the shop',
    'version: "3.8"',
    'services:',
    '  web:',
    '    image: nginx:1.27',
    '    environment:',
    '      GREETING: Grüße aus Köln',
    '    ports: ["8080:80"]',
  ].join('\n'),
  'a command in lines': [
    'services:',
    '  db:',
    '    image: postgres:16',
    '    command: |',
    '      postgres',
    '      -c max_connections=200',
    '    volumes: ["data:/data"]',
    'volumes: {data: }',
  ].join('\n'),
  'an anchor': [
    'x-env: &env',
    '  TZ: Europe/Zürich',
    'services:',
    '  report:',
    '    image: busybox',
    '    environment:',
    '      <<: *env',
  ].join('\n'),
};

const utf16 = (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le');
const saved: Readonly<Record<string, (text: string) => Uint8Array>> = {
  'with a byte order mark': (text) => Buffer.from(`\ufeff${text}`),
  'in UTF-16': utf16,
  'in UTF-16, the higher byte first': (text) => utf16(text).swap16(),
  'with the line ends of Windows': (text) => Buffer.from(text.replaceAll('\n', '\r\n')),
  'with the line ends of old Macs': (text) => Buffer.from(text.replaceAll('\n', '\r')),
  'with spaces at the ends of lines': (text) => Buffer.from(text.replaceAll('\n', '  \n')),
  'with empty lines at the end': (text) => Buffer.from(`${text}\n\n \n`),
};

describe('compose: file encodings and whitespace', () => {
  for (const [name, text] of Object.entries(files)) {
    for (const [how, save] of Object.entries(saved)) {
      it(`gives the same result for ${name}, ${how}`, () => {
        const { services, networks } = compile(decodeTextFile('compose.yml', save(text)));
        const expected = compile(text);
        assert.deepEqual(
          { services, networks },
          { services: expected.services, networks: expected.networks },
        );
      });
    }
  }

  it('refuses a file in a legacy code page, and names the line', () => {
    const content = Buffer.from(files['settings as text']!, 'latin1');
    assert.throws(
      () => decodeTextFile('compose.yml', content),
      /^.*compose\.yml:7: this line is not UTF-8 text/,
    );
  });

  it('keeps a non-breaking space in a value', () => {
    const { services } = compile(web('environment:', '  A: Note:\u00a0b'));
    assert.deepEqual(services[0]!.TaskTemplate.ContainerSpec.Env, ['A=Note:\u00a0b']);
  });

  it('keeps quotes, comments and trailing spaces in the values of an env file, with a warning', () => {
    const lines = ['A="a"', "B='b'", 'C=c # note', 'D=d ', 'E=e#"e"'];
    const file = web('env_file: a.env');
    for (const contents of [[file], [file, web()]]) {
      const { services, warnings } = compile(contents, { '/home/me/app/a.env': lines.join('\r\n') });
      assert.deepEqual(services[0]!.TaskTemplate.ContainerSpec.Env, lines);
      assert.deepEqual(
        warnings.map((warning) => /a\.env: (.*): remove them/.exec(warning)?.[1]),
        [
          'the quotes are part of the value of A, B',
          'the # and the text after it are part of the value of C',
          'the spaces at the end are part of the value of D',
        ],
      );
    }
  });

  const refused: [string, (text: string) => string, string][] = [
    [
      'a tab',
      (text) => text.replace('    image', '\timage'),
      '5: the line begins with a tab: indent it with spaces',
    ],
    [
      'a space of a web page',
      (text) => text.replace('version: ', 'version:\u00a0'),
      '2: the line has a special space (U+00A0), often copied from a web page: replace it with a normal space',
    ],
    [
      'a space of a web page after the only key of a map',
      (text) => text.replace('GREETING: ', 'GREETING:\u00a0'),
      '7: the line has a special space (U+00A0), often copied from a web page: replace it with a normal space',
    ],
    [
      'the marks of a chat program',
      (text) => `\`\`\`yml\n${text}\n\`\`\`\n`,
      '1: the lines with ``` do not belong to the file: remove them',
    ],
  ];
  for (const [what, change, message] of refused) {
    it(`refuses a file and names the cause: ${what}`, () => {
      const text = change(files['settings as text']!);
      assert.deepEqual(
        complaints(() => compile(text)),
        [`compose.yml:${message}`],
      );
    });
  }
});
