/** An OpenID provider for a task, built on oidc-provider. Its form accepts any name and password. */
import { realpathSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const program = '/provider.mjs';
export const providerPort = 3000;
export const issuer = 'http://id.test';
export const client = {
  client_id: 'app',
  client_secret: 'secret',
  redirect_uris: ['http://app.test/oauth2/callback'],
};

/** Returns the keys of a service in a compose file. */
export function providerService(modules: string) {
  return {
    image: 'busybox:lab',
    init: true,
    command: ['/node', program],
    volumes: [
      ...[`${process.execPath}:/node:ro`, '/lib:/lib:ro', '/lib64:/lib64:ro'],
      ...[`${fileURLToPath(import.meta.url)}:${program}:ro`, `${realpathSync(modules)}:/node_modules:ro`],
    ],
  };
}

if (process.argv[1] === program) {
  const { default: Provider } = await import('oidc-provider');
  new Provider(issuer, {
    clients: [{ ...client, grant_types: ['authorization_code', 'refresh_token'] }],
    claims: { email: ['email'] },
    conformIdTokenClaims: false,
    issueRefreshToken: () => true,
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, email: `${sub}@example.com` }) }),
  }).listen(providerPort);
}
