/** Tests the warning of a deploy whose registry login will expire. The logins are made up, in their providers' formats. */
import assert from 'node:assert/strict';
import { serviceSpec, succeeds } from './access/two-stacks.ts';
import { TestApi } from './host.ts';

const encoded = (value: unknown) => Buffer.from(JSON.stringify(value)).toString('base64');
const noon = Date.parse('2027-01-04T12:00:00Z') / 1000;
const jwt = (claims: unknown) => `eyJhbGciOiJub25lIn0.${encoded(claims).replace(/=+$/, '')}.c2ln`;
const jobLogin = { 'X-Registry-Auth': encoded({ username: 'ann', password: 'ghs_made-up' }) };
const container = { Image: 'r.example/web:1' };

describe('api: a registry login that expires', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
  });
  afterEach(() => api.close());

  const logins: [string, unknown, string?][] = [
    ['Amazon ECR', { username: 'AWS', password: encoded({ expiration: noon }) }, 'at 2027-01-04 12:00 UTC'],
    ['Azure', { identitytoken: jwt({ exp: noon }) }, 'at 2027-01-04 12:00 UTC'],
    ['Google', { username: '_dcgcloud_token', password: 'ya29.made-up' }, 'within hours'],
    ['GitHub Actions', { username: 'ann', password: 'ghs_made-up' }, 'with its CI job'],
    ['GitLab CI', { auth: Buffer.from('gitlab-ci-token:made-up').toString('base64') }, 'with its CI job'],
    ['a password', { username: 'ann', password: 'a.b.c' }],
    ['a token without an end', { username: 'ann', password: jwt({ sub: 'ann' }) }],
    ['a token with an impossible end', { username: 'ann', password: jwt({ exp: 1e300 }) }],
    ['fields of other types', { username: 1, password: {}, auth: [] }],
    ['null', null],
  ];
  for (const [what, login, end] of logins)
    it(`is ${end ? '' : 'not '}recognized in ${what}`, async () => {
      const headers = { 'X-Registry-Auth': encoded(login) };
      const spec = serviceSpec('web', undefined, container);
      const { Warnings = [] } = (await succeeds(api.post('/services/create', spec, headers))).json;
      assert.equal(/^the login for r.example expires (.*?)\. /.exec(Warnings.join())?.[1], end);
    });

  it('is named by an update only if the update sends it', async () => {
    const spec = serviceSpec('web', undefined, container);
    await succeeds(api.post('/services/create', spec, jobLogin));
    const update = async (headers: Record<string, string>) => {
      const { Version } = (await api.get('/services/web')).json;
      return (await succeeds(api.post(`/services/web/update?version=${Version.Index}`, spec, headers))).text;
    };
    assert.match(await update(jobLogin), /expires with its CI job/);
    assert.doesNotMatch(await update({}), /expires/);
  });

  it('is named once by the deploy of a stack', async () => {
    const Services = ['shop_web', 'shop_worker'].map((name) => serviceSpec(name, 'shop', container));
    const body = { Compiled: { Services, Networks: [], Secrets: [], Configs: [] }, Source: '' };
    const { text } = await succeeds(api.send('PUT', '/stacks/shop', JSON.stringify(body), jobLogin));
    assert.equal(text.match(/expires with its CI job/g)?.length, 1);
  });
});
