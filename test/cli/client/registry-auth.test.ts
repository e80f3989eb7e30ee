import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { registryAuthHeaders } from '../../../cli/client/registry-auth.ts';

describe('cli: credentials of registries', () => {
  let folder: string;
  let warnings: string[];
  let environment: Record<string, string | undefined>;

  beforeEach(() => {
    warnings = [];
    folder = mkdtempSync(join(tmpdir(), 'shoal-registry-auth-'));
    environment = { DOCKER_CONFIG: folder, PATH: `${folder}:${process.env.PATH}` };
  });
  afterEach(() => rmSync(folder, { recursive: true, force: true }));

  const configure = (config: object) => writeFileSync(join(folder, 'config.json'), JSON.stringify(config));
  const helper = (name: string, script: string) =>
    writeFileSync(join(folder, `docker-credential-${name}`), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  const headers = () => registryAuthHeaders(environment, (warning) => warnings.push(warning));
  const headerOf = (image: string): unknown => {
    const header = headers()(image)['X-Registry-Auth'];
    return header === undefined ? undefined : JSON.parse(Buffer.from(header, 'base64url').toString('utf8'));
  };
  const auth = Buffer.from('ann:a:b').toString('base64');

  it('come from the image’s registry, and are absent without a login', () => {
    assert.equal(headerOf('web:1'), undefined, 'there is no file');
    configure({ auths: { 'https://index.docker.io/v1/': { auth }, 'r.test:5000': { identitytoken: 't' } } });
    const hub = { username: 'ann', password: 'a:b', serveraddress: 'https://index.docker.io/v1/' };
    for (const image of ['web:1', 'ann/web', 'docker.io/ann/web', 'index.docker.io/ann/web'])
      assert.deepEqual(headerOf(image), hub);
    const token = { username: '', password: '', identitytoken: 't', serveraddress: 'r.test:5000' };
    assert.deepEqual(headerOf('r.test:5000/web'), token);
    assert.equal(headerOf('other.test/web'), undefined);
  });

  it('are padded base64, whatever the length of the password', () => {
    for (const password of ['a', 'ab', 'abc']) {
      configure({ auths: { 'r.test': { username: 'ann', password } } });
      assert.equal(headers()('r.test/web')['X-Registry-Auth']!.length % 4, 0);
      assert.deepEqual(headerOf('r.test/web'), { username: 'ann', password, serveraddress: 'r.test' });
    }
  });

  it('are found under a key in URL form, but an exact key takes precedence', () => {
    const ann = { username: 'ann', password: 'a:b', serveraddress: 'r.test' };
    for (const key of ['https://r.test/v2/', 'http://r.test', 'r.test/v1/']) {
      configure({ auths: { [key]: { auth } } });
      assert.deepEqual(headerOf('r.test/web'), ann, key);
      assert.equal(headerOf('r.test:5000/web'), undefined, key);
    }
    configure({ auths: { 'https://r.test': { identitytoken: 't' }, 'r.test': { auth } } });
    assert.deepEqual(headerOf('r.test/web'), ann);
  });

  it('come from DOCKER_AUTH_CONFIG first, and from the config file for other registries', () => {
    environment.DOCKER_AUTH_CONFIG = JSON.stringify({ auths: { 'r.test': { auth } } });
    const ann = { username: 'ann', password: 'a:b', serveraddress: 'r.test' };
    assert.deepEqual(headerOf('r.test/web'), ann, 'there is no file');
    configure({ auths: { 'r.test': { identitytoken: 't' }, 'other.test': { auth } } });
    assert.deepEqual(headerOf('r.test/web'), ann);
    assert.deepEqual(headerOf('other.test/web'), { ...ann, serveraddress: 'other.test' });
    assert.deepEqual(warnings, []);
  });

  it('come from the config file when DOCKER_AUTH_CONFIG is invalid, and the warning does not quote the variable’s value', () => {
    environment.DOCKER_AUTH_CONFIG = 'hush';
    configure({ auths: { 'r.test': { auth } } });
    assert.notEqual(headerOf('r.test/web'), undefined);
    assert.match(warnings.join(), /DOCKER_AUTH_CONFIG is ignored/);
    assert.doesNotMatch(warnings.join(), /hush/);
  });

  it('one warning is printed for each registry without a login', () => {
    const headerOfImage = headers();
    for (const image of ['r.test/web', 'r.test/db', 'nginx']) assert.deepEqual(headerOfImage(image), {});
    assert.equal(warnings.length, 2);
    assert.match(warnings[0]!, /no login for r\.test in .*config\.json.*"docker login r\.test"/);
    assert.match(warnings[1]!, /no login for Docker Hub .*"docker login"/);
  });

  it('come from the credential helper that the config file names, for one registry or for all', () => {
    configure({ credsStore: 'all', credHelpers: { 'ecr.test': 'one' } });
    const say = (name: string) =>
      `[ "$1" = get ] && read url; printf '{"ServerURL":"%s","Username":"${name}","Secret":"of %s"}' "$url" "$url"`;
    helper('one', say('AWS'));
    helper('all', say('<token>'));
    const ecr = { username: 'AWS', password: 'of ecr.test', serveraddress: 'ecr.test' };
    assert.deepEqual(headerOf('ecr.test/web:1'), ecr);
    const other = { username: '', password: '', identitytoken: 'of r.test', serveraddress: 'r.test' };
    assert.deepEqual(headerOf('r.test/web:1'), other);
  });

  it('are absent when the credential helper has none, and errors of the helper include its name', () => {
    configure({ credsStore: 'keys' });
    assert.throws(
      () => headerOf('web'),
      /docker-credential-keys, which .*config\.json names, can't be run: .*ENOENT/,
    );
    helper('keys', 'echo credentials not found in native keychain; exit 1');
    assert.equal(headerOf('web'), undefined);
    helper('keys', 'echo the keychain is locked; exit 1');
    assert.throws(() => headerOf('web'), /exited with status 1: the keychain is locked/);
    helper('keys', 'echo hello');
    assert.throws(() => headerOf('web'), /printed no JSON with a Username and a Secret/);
    configure({ credsStore: '../keys' });
    assert.throws(() => headerOf('web'), /is not the name of a credential helper/);
  });
});
