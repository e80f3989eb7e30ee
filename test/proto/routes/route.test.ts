import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { targetText } from '../../../proto/api/routes.ts';
import { parsePasswords } from '../../../proto/routes/passwords.ts';
import { parseResponseHeaders } from '../../../proto/routes/response-headers.ts';
import { formatRoutes, parseRoute, quotedRoute, routesOf } from '../../../proto/routes/route.ts';
import {
  agreedAcmeSettings,
  checkRouteSettings,
  defaultAcmeDirectory,
  isPrivateName,
  trustedProxiesOf,
} from '../../../proto/routes/settings.ts';

describe('the syntax of routes', () => {
  for (const [text, normal] of [
    ['shop.example.com=3000', 'shop.example.com=3000'],
    ['Shop.Example.COM.=80', 'shop.example.com=80'],
    ['shop.example.com/=80', 'shop.example.com=80'],
    ['shop.example.com/API/v1.2/=80', 'shop.example.com/API/v1.2=80'],
    ['shop.example.com/.well-known/matrix=80', 'shop.example.com/.well-known/matrix=80'],
    ['bücher.example=65535', 'xn--bcher-kva.example=65535'],
    ['localhost=1', 'localhost=1'],
    ['*.Bücher.example./a=80 sticky', '*.xn--bcher-kva.example/a=80 sticky'],
    ['a.test/x=https://b.test/y/', 'a.test/x=https://b.test/y/'],
    ['a.test=80 protocol=http', 'a.test=80'],
    ['a.test/x=80 allow=::1 public', 'a.test/x=80 public allow=::1/128'],
    ['a.test/x=https://b.test public', 'a.test/x=https://b.test public'],
    [
      'a.test/x=80  passwords=p allow=10.1.2.3/8 strip-prefix allow=::1 protocol=grpc',
      'a.test/x=80 protocol=grpc strip-prefix allow=10.0.0.0/8 allow=::1/128 passwords=p',
    ],
    ['a.test=80 rate=100/10s hsts compress', 'a.test=80 compress hsts rate=100/10s'],
    ['a.test=80 auth=sso:4180', 'a.test=80 auth=sso:4180/'],
    ['a.test=80 auth=id_sso:80/a?b=https://c.test/%2F', 'a.test=80 auth=id_sso:80/a?b=https://c.test/%2F'],
    ['www.a.test=https://a.test public hsts', 'www.a.test=https://a.test hsts public'],
    ['www.a.test=HTTPS://A.test/', 'www.a.test=https://a.test'],
    ['a.test/x=http://a.test:8080/x', 'a.test/x=http://a.test:8080/x'],
  ] as const) {
    it(`reads ${text}`, () => assert.equal(formatRoutes(routesOf({ 'shoal.route': text })), normal));
  }

  it('caches parsed labels, and parses again when their value changes', () => {
    const labels = { 'shoal.route': 'a.example=1' };
    assert.equal(routesOf(labels), routesOf(labels));
    labels['shoal.route'] = 'b.example=2';
    assert.equal(formatRoutes(routesOf(labels)), 'b.example=2');
  });

  for (const [text, fault] of [
    ['shop.example.com', /lacks the port .* shop\.example\.com=3000/],
    ['shop.example.com=0', /port from 1 to 65535/],
    ['shop.example.com=65536', /port from 1/],
    ['shop.example.com=80=81', /port from 1/],
    ['shop.example.com:3000', /port in its host name/],
    ['https://shop.example.com=80', /must not begin with http/],
    ...['*=80', 'a.*.example.com=80', '*a.example.com=80', '*.*.example.com=80'].map(
      (text) => [text, /misplaced wildcard/] as const,
    ),
    ['a.test=https://*.b.test', /redirects to a URL that has a wildcard/],
    ['a.test=80 b.test/x=81', /second route after a space.*"\|" in place of ">"/],
    ['a.test=https://b.test b.test=80', /second route after a space/],
    ['a.test=80 # the shop', /has a comment/],
    ['# the shop', /has a comment/],
    ['a.test = 3000', /space beside "="/],
    ['sticky', /options follow their route after a space/],
    ['strip-prefix', /options follow their route after a space/],
    ['allow=10.0.0.1', /options follow their route after a space/],
    ['a.test=https://b.test?x', /redirects to a URL that has an invalid host name/],
    ['a.test=https://b.test/%[src]', /redirects to a URL that has an invalid path/],
    ['a.test=https://b.test allow=::1', /takes no options/],
    ['a.test=https://b.test compress', /takes no options/],
    ['rate=100/10s', /options follow their route after a space/],
    ['a.test=80 rate=1/1s rate=2/1m', /rate twice/],
    ...['', '100', '0/1s', '1000001/1h', '5/7s', '1.5/1s', '1/constructor', '1/1s}'].map(
      (rate) =>
        [
          `a.test=80 rate=${rate}`,
          /1 to 1000000 requests and one of the periods 1s, 10s, 1m, 10m, 1h/,
        ] as const,
    ),
    ['auth=sso:80/', /options follow their route after a space/],
    ['a.test=80 auth=a:1 auth=b:1', /auth twice/],
    ...[
      '',
      'sso',
      'sso:0',
      'sso:65536',
      'http://sso:80/',
      "sso:80/'",
      'sso:80/#',
      `sso:80/${'a'.repeat(200)}`,
    ].map((auth) => [`a.test=80 auth=${auth}`, /needs the name of a service, its port and a path/] as const),
    ['a.test=80 strip-prefix', /no path to remove/],
    ['a.test=80 protocol=h3', /unknown protocol/],
    ['a.test=80 allow=::1 allow=10.1.1.300', /, not 10\.1\.1\.300$/],
    ['a.test=80 allow=office', /needs an IP address/],
    ['a.test=80 passwords=a passwords=b', /passwords twice/],
    ['a.test=80 password=a', /unknown option/],
    ['10.0.0.0/8 passwords=a', /write allow=ADDRESS once for each/],
    ['192.0.2.1=80', /IP address/],
    ['0x7f.1=80', /IP address/],
    ['[::1]=80', /IP address/],
    ['=80', /invalid host name/],
    ['a..example.com=80', /invalid host name/],
    ['-a.example.com=80', /invalid host name/],
    ['a_b.example.com=80', /invalid host name/],
    ['user@example.com=80', /invalid host name/],
    ['a b.example.com=80', /invalid host name/],
    [`${'a'.repeat(64)}.example.com=80`, /invalid host name/],
    [`${'abcd.'.repeat(51)}com=80`, /invalid host name/],
    ['a.example.com//x=80', /invalid path/],
    ['a.example.com/../x=80', /invalid path/],
    ['a.example.com/a%20b=80', /invalid path/],
    ['a.example.com/a;b=80', /invalid path/],
    ['a.example.com/api/*=80', /invalid path/],
    [`a.example.com/${'a'.repeat(200)}=80`, /invalid path/],
  ] as const) {
    it(`refuses ${text.slice(0, 40)}`, () => {
      const parsed = parseRoute(text);
      assert.match('fault' in parsed ? parsed.fault : 'accepted', fault);
    });
  }

  it('quotes a route without a password that stands in place of a secret', () => {
    assert.equal(
      quotedRoute('a.test=80 allow=fd00::/8 passwords=ann:hunter2'),
      '"a.test=80 allow=fd00::/8 passwords=…"',
    );
  });

  it('shortens a long list of addresses for a table', () => {
    const Target = `80 ${[1, 2, 3, 4, 5].map((at) => `allow=::${at}`).join(' ')} passwords=p`;
    assert.equal(targetText({ Port: 80, Target }), '80 allow=::1 allow=::2 (and 3 more) passwords=p');
  });

  const hash = `$2y$05$${'a'.repeat(53)}`;
  for (const [file, expected] of [
    [`# staff\r\nann:${hash}:a comment\r\n\r\n`, /^ann:\S+a$/],
    ['ann:$apr1$salt$hash', /line 1 has htpasswd's MD5 hash.*htpasswd -nB/],
    [`ann:${hash}\nbob:{SHA}aaaa`, /line 2 is not USER:HASH/],
    [`ann:${hash.replace('05', '14')}`, /would hold up other requests/],
    [`ann:$6$rounds=656000$salt$${'a'.repeat(86)}`, /would hold up other requests/],
    [`a "b:${hash}`, /user name with other characters/],
    [`ann:${hash}\nann:${hash}`, /line 2 repeats a user/],
    [`ann:${hash.replaceAll('$', () => '$$')}`, /doubled dollar signs/],
    ['', /there is no user/],
  ] as const) {
    it(`reads the passwords ${JSON.stringify(file.slice(0, 30))}`, () => {
      const parsed = parsePasswords(file);
      assert.match('fault' in parsed ? parsed.fault : parsed.join(), expected);
    });
  }

  for (const [label, expected] of [
    ['\n X-A:  b: c, d \r\n\nServer:\n', /^X-A=b: c, d;Server=$/],
    ['X-A: 1\nX-B=2', /line 2 is not NAME: VALUE/],
    ['X-A if TRUE: 1', /line 1 is not/],
    [':status: 200', /line 1 is not/],
    ['X-A: 1\rSet-Cookie: a', /X-A may only have printable ASCII/],
    ['X-A: \0', /printable ASCII/],
    ['X-A: ü', /printable ASCII/],
    ['X-A: 1\nx-a: 2', /has x-a twice/],
    ['transfer-ENCODING: chunked', /can't set transfer-ENCODING/],
    ['Content-Length:', /can't set/],
    ['Set-Cookie: a=b', /can't set/],
    [`X-A: ${'a'.repeat(2_996)}`, /may have 3000 characters, but has 3001/],
    [Array.from({ length: 21 }, (_, at) => `X-${at}: 1`).join('\n'), /may have 20 headers/],
  ] as const) {
    it(`reads the headers ${JSON.stringify(label.slice(0, 30))}`, () => {
      const parsed = parseResponseHeaders(label);
      assert.match(
        'fault' in parsed ? parsed.fault : parsed.map(({ name, value }) => `${name}=${value}`).join(';'),
        expected,
      );
    });
  }

  it('keeps the valid entries of a list', () => {
    const routes = routesOf({ 'shoal.route': ' a.example=1,\n b .example=2\nc.example/x=3,' });
    assert.equal(formatRoutes(routes), 'a.example=1,c.example/x=3');
  });

  it('formats routes with only plain characters, and parses its own output unchanged', async () => {
    const piece = fc.oneof(
      fc.constantFrom('a', 'B', 'x.y', '.', '/', '-', 'ü', '。'),
      fc.string({ unit: 'binary', maxLength: 1 }),
    );
    await fc.assert(
      fc.property(fc.array(piece, { maxLength: 6 }), (pieces) => {
        const normal = formatRoutes(routesOf({ 'shoal.route': `${pieces.join('')}=80` }));
        assert.match(normal, /^([a-z0-9.-]+(\/[\w.~@+-]+)*=80)?$/);
        assert.equal(formatRoutes(routesOf({ 'shoal.route': normal })), normal);
      }),
      { seed: 1, numRuns: 3_000 },
    );
  });
});

describe('the settings for routes', () => {
  const own = 'https://ca.lab.test/dir';

  it('allow certificate orders only from the authority whose terms the user has accepted', () => {
    const directoryOf = (labels: Record<string, string>) => agreedAcmeSettings(labels)?.directory;
    assert.equal(directoryOf({ 'shoal.acme.email': 'a@example.com' }), undefined);
    assert.equal(directoryOf({ 'shoal.acme.agreed': defaultAcmeDirectory }), defaultAcmeDirectory);
    assert.equal(directoryOf({ 'shoal.acme.agreed': own, 'shoal.acme.directory': own }), own);
    assert.equal(directoryOf({ 'shoal.acme.agreed': own }), undefined);
    assert.equal(
      directoryOf({ 'shoal.acme.agreed': defaultAcmeDirectory, 'shoal.acme.directory': own }),
      undefined,
    );
  });

  it('recognize the host names that a public authority refuses', () => {
    const names = ['nas', 'a.local', 'a.home.arpa', 'a.internal', 'latest.com', 'a.contest'];
    const refusedBy = (directory: string) =>
      names.filter((name) => isPrivateName({ directory, email: undefined, ca: undefined }, name));
    assert.deepEqual(refusedBy(defaultAcmeDirectory), names.slice(0, 4));
    assert.deepEqual(refusedBy(own), []);
  });

  it('list trusted proxies as subnets', () => {
    const labels = { 'shoal.routes.trusted-proxies': '192.0.2.1, 10.0.0.0/8,2001:db8::1' };
    assert.deepEqual(trustedProxiesOf(labels), ['192.0.2.1/32', '10.0.0.0/8', '2001:db8::1/128']);
  });

  for (const [label, value, message] of [
    ['shoal.acme.email', 'ops', /must be an email address, not "ops"/],
    ['shoal.acme.directory', 'http://ca.lab.test/dir', /must be the https:\/\/ URL/],
    ['shoal.acme.ca', '-----BEGIN CERTIFICATE-----\n-----BEGIN PRIVATE KEY-----', /without a private key$/],
    ['shoal.routes.trusted-proxies', '10.0.0.0/8,proxy', /IP addresses or subnets/],
  ] as const) {
    it(`refuse an invalid ${label}`, () =>
      assert.throws(() => checkRouteSettings({ [label]: value }), { message }));
  }
});
