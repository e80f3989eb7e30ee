/** Tests the flags for routes, and the labels that the flags set. */
import assert from 'node:assert/strict';
import {
  createSpec,
  type ServiceFlags,
  updateSpec,
} from '../../../cli/commands/service/service-create-update.ts';
import { agreementNote, readRouteSettings } from '../../../cli/flags/route-flags.ts';
import { defaultAcmeDirectory } from '../../../proto/routes/settings.ts';

const client = () => assert.fail('these flags need no daemon');
const create = (flags: ServiceFlags) => createSpec('busybox', [], flags, client);

describe('cli: flags for routes', () => {
  it('stores routes in normalised form, and sets the certificate secrets', async () => {
    const { Labels } = await create({
      route: ['Shop.Test.=80', 'a.test/api/=81,b.test=82'],
      routeCertificate: ['crt', 'key'],
    });
    assert.deepEqual(Labels, {
      'shoal.route': 'shop.test=80,a.test/api=81,b.test=82',
      'shoal.route.certificate': 'crt,key',
    });
  });

  for (const [route, error] of [
    [['a.test'], /--route "a.test" lacks the port/],
    [[''], /--route "" has an invalid host name/],
    [['https://a.test=80'], /must not begin with http/],
    [['a.test=80', 'A.test=81'], /two different values for a.test/],
  ] as const)
    it(`rejects --route ${route.join(' ')}`, () => assert.rejects(create({ route }), error));

  for (const [flags, route, certificate] of [
    [{ routeAdd: ['A.test=90'] }, 'a.test/api=81,a.test=90', 'crt'],
    [{ routeRm: ['a.test'] }, 'a.test/api=81', 'crt'],
    [{ routeRm: ['a.test/api=81'], routeCertificate: ['new'] }, 'a.test=80', 'new'],
    [{ routeCertificate: [''] }, 'a.test=80,a.test/api=81', undefined],
    [{ routeRm: ['a.test', 'a.test/api'] }, undefined, undefined],
    [{ routeRm: ['a.test', 'a.test/api'], routeAdd: ['b.test=80'] }, 'b.test=80', 'crt'],
  ] as const)
    it(`updates the routes with ${JSON.stringify(flags)}`, async () => {
      const before = await create({ route: ['a.test=80', 'a.test/api=81'], routeCertificate: ['crt'] });
      const { Labels } = await updateSpec(before, flags, client);
      assert.deepEqual([Labels['shoal.route'], Labels['shoal.route.certificate']], [route, certificate]);
    });

  it('sets one header with each flag, and removes the headers and the page with the last route', async () => {
    const before = await create({
      route: ['a.test=80'],
      routeHeader: ['A: 1, 2', 'B:'],
      routeErrorPage: 'p',
    });
    assert.equal(before.Labels['shoal.route.headers'], 'A: 1, 2\nB:');
    const labelsAfter = async (flags: ServiceFlags) =>
      Object.keys((await updateSpec(before, flags, client)).Labels);
    assert.deepEqual((await labelsAfter({ routeHeader: [''] })).sort(), [
      'shoal.route',
      'shoal.route.error-page',
    ]);
    assert.deepEqual(await labelsAfter({ routeRm: ['a.test'] }), []);
  });

  it('accepts the terms of the ACME directory that the cluster will use after the command', () => {
    const present = { 'shoal.acme.directory': 'https://old.test/dir' };
    const agreed = (acmeDirectory?: string) =>
      readRouteSettings({ acmeAgree: true, ...(acmeDirectory !== undefined && { acmeDirectory }) })!(present)[
        'shoal.acme.agreed'
      ];
    assert.deepEqual(
      [agreed(), agreed('https://new.test/dir'), agreed('')],
      ['https://old.test/dir', 'https://new.test/dir', defaultAcmeDirectory],
    );
    assert.match(
      agreementNote({ acmeAgree: true }, {}),
      /terms of Let's Encrypt \(https:\/\/letsencrypt.org\/repository/,
    );
  });
});
