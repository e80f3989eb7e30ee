/** Interprets registry logins. In: a value of X-Registry-Auth, or an engine's error. Out: whether the login exists, expires or was refused. Pure. */

function decoded(base64: string): Record<string, unknown> | undefined {
  try {
    return JSON.parse(Buffer.from(base64, 'base64').toString()) ?? {};
  } catch {
    return undefined;
  }
}

/** The docker CLI sends an object without credentials if it has no login for the registry. */
export function hasLogin(registryAuth: string | undefined): boolean {
  if (!registryAuth) return false;
  const login = decoded(registryAuth);
  return !login || ['username', 'auth', 'identitytoken', 'registrytoken'].some((field) => login[field]);
}

/** Whether a registry may have refused a login. Engines report that only as text, which differs between registries and image stores. */
export function isAccessRefused(reason: string): boolean {
  return /unauthorized|forbidden|(?<!permission )denied|credentials|authentication required/i.test(reason);
}

/** Completes "the login expires …". Returns undefined for a login whose form doesn't show that it expires. */
export function loginExpiry(registryAuth: string | undefined): string | undefined {
  const login = decoded(registryAuth ?? '') ?? {};
  const textOf = (field: string) => (typeof login[field] === 'string' ? login[field] : '');
  const [nameInAuth, secretInAuth = ''] = Buffer.from(textOf('auth'), 'base64').toString().split(':');
  const name = textOf('username') || nameInAuth;
  const secret = textOf('identitytoken') || textOf('registrytoken') || textOf('password') || secretInAuth;
  // A password of Amazon ECR is JSON in base64. Azure and others issue JSON Web Tokens.
  const endSeconds = decoded(secret)?.expiration ?? decoded(secret.split('.')[1] ?? '')?.exp;
  const end = new Date(typeof endSeconds === 'number' ? endSeconds * 1000 : Number.NaN);
  if (!Number.isNaN(end.getTime())) return `at ${end.toISOString().slice(0, 16).replace('T', ' ')} UTC`;
  if (name === 'gitlab-ci-token' || secret.startsWith('ghs_')) return 'with its CI job';
  const isGoogleAccessToken = secret.startsWith('ya29.');
  return isGoogleAccessToken ? 'within hours' : undefined;
}
