/** Runs the example DNS hook with the release of acme.sh that its Dockerfile takes, and a provider that prints its token. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';

const example = 'deploy/examples/dns-hook';
const acmeSh = resolve('deploy/engine/acme.sh-forky/usr/share/acme.sh');

describe('the example DNS hook', function () {
  this.timeout(60_000);
  let folder: string;
  const put = (name: string, text: string) => fs.writeFileSync(join(folder, name), text, { mode: 0o755 });

  before(function () {
    if (!fs.existsSync(acmeSh)) return this.skip();
    folder = fs.mkdtempSync(join(tmpdir(), 'shoal-dns-hook-'));
    fs.mkdirSync(join(folder, 'dnsapi'));
    for (const name of ['acme.sh', 'dnsapi/dns_hetznercloud.sh'])
      fs.copyFileSync(join(acmeSh, name), join(folder, name));
    put('dnsapi/dns_mock.sh', 'dns_mock_add() { printf "<%s>" "$MOCK_Token"; }');
    // The stand-in for curl records each request, and opens no connection.
    put('curl', `#!/bin/sh\necho "$*" >>${folder}/requests\n`);
    const hook = fs.readFileSync(join(example, 'hook.sh'), 'utf8');
    put('hook.sh', hook.replace('/usr/share/acme.sh', folder).replace('/run/secrets', folder));
  });
  after(() => folder && fs.rmSync(folder, { recursive: true }));

  function present(secret: string) {
    put('dns-hook', secret);
    const env = { PATH: `${folder}:${process.env.PATH}`, HOME: fs.mkdtempSync(join(folder, 'home')) };
    const call = [join(folder, 'hook.sh'), 'present', '_acme-challenge.example.com', 'value'];
    return spawnSync('sh', call, { env, encoding: 'utf8' });
  }

  it('asks the API that Hetzner has had since 2026', () => {
    assert.match(
      fs.readFileSync(join(example, 'Dockerfile'), 'utf8'),
      /^FROM debian:forky-slim AS scripts$/m,
    );
    present('PROVIDER=hetznercloud\nHETZNER_TOKEN=made-up\n');
    assert.match(fs.readFileSync(join(folder, 'requests'), 'utf8'), /Bearer made-up.*api\.hetzner\.cloud/);
  });

  for (const [secret, token] of [
    ['PROVIDER=mock\nMOCK_Token="abc"', 'abc'],
    ["\ufeffexport PROVIDER='mock'\r\n\r\n# comment\r\nexport MOCK_Token=abc \t\r\n", 'abc'],
    ['PROVIDER=mock\nMOCK_Token="a #b "\n', 'a #b '],
    ['PROVIDER=mock\nMOCK_Token=hmac:a b#$(c)\\"=\n', 'hmac:a b#$(c)\\"='],
  ] as const)
    it(`reads the secret ${JSON.stringify(secret)}`, () => {
      const { stdout, stderr } = present(secret);
      assert.equal(/<(.*)>/s.exec(stdout)?.[1], token, stderr);
    });

  for (const [line, message] of [
    ['MOCK_Token=abc # mine', /^line 2 of the secret has a comment after its value/],
    ['MOCK_Token="abc" # "mine"', /^line 2 of the secret has a comment after its value/],
    ['abc', /^line 2 of the secret must be NAME=value/],
  ] as const)
    it(`refuses the line ${line} without printing it`, () => {
      const { status, stderr } = present(`PROVIDER=mock\n${line}\n`);
      assert.equal(status, 1);
      assert.match(stderr, message);
      assert.doesNotMatch(stderr, /abc/);
    });
});
