/**
 * Reads the credentials that `docker login` stored for an image's registry, and encodes them for the API's header. As with
 * `docker`, DOCKER_AUTH_CONFIG takes priority over a credential helper or the configuration file.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import {
  dockerHub,
  paddedRegistryAuth,
  registryOf,
  registryOfLoginKey,
} from '../../proto/images/references.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';

/** A credential helper may wait for a keychain or for the user. */
const helperTimeoutMs = 60_000;

type Environment = Record<string, string | undefined>;

interface Login {
  readonly auth?: string;
  readonly username?: string;
  readonly password?: string;
  readonly identitytoken?: string;
}

interface DockerConfig {
  readonly auths?: Record<string, Login | null> | null;
  readonly credsStore?: string;
  readonly credHelpers?: Record<string, string>;
}

/**
 * Returns a function that gives X-Registry-Auth for an image, or no header when there is no login for its registry. Each
 * registry is looked up once, so a helper asks the user once and `warn` is called once.
 */
export function registryAuthHeaders(
  environment: Environment,
  warn: (warning: string) => void,
): (image: string) => Record<string, string> {
  const path = join(environment.DOCKER_CONFIG || join(homedir(), '.docker'), 'config.json');
  const known = new Map<string, Record<string, string>>();
  const headerOf = (registry: string): Record<string, string> => {
    const found = fromVariable(registry, environment, warn) ?? fromConfig(registry, environment, path);
    if (found === undefined) {
      const [name, argument] = registry === dockerHub ? ['Docker Hub', ''] : [registry, ` ${registry}`];
      warn(
        `Warning: --with-registry-auth found no login for ${name} in ${path}. ` +
          `If the image is private, run "docker login${argument}" and repeat this command.`,
      );
      return {};
    }
    const json = JSON.stringify({ ...found, serveraddress: registry });
    return { 'X-Registry-Auth': paddedRegistryAuth(Buffer.from(json).toString('base64url')) };
  };
  return (image) => {
    const registry = registryOf(image);
    const header = known.get(registry) ?? headerOf(registry);
    known.set(registry, header);
    return header;
  };
}

interface Credentials {
  readonly username: string;
  readonly password: string;
  readonly identitytoken?: string;
}

function fromVariable(
  registry: string,
  { DOCKER_AUTH_CONFIG }: Environment,
  warn: (warning: string) => void,
): Credentials | undefined {
  if (!DOCKER_AUTH_CONFIG) return undefined;
  try {
    return fromLogins(registry, JSON.parse(DOCKER_AUTH_CONFIG) as DockerConfig);
  } catch {
    // Omit the parser's message, because it would quote the variable, which holds passwords.
    warn('Warning: DOCKER_AUTH_CONFIG is ignored, because it is not JSON of the form {"auths": {…}}.');
    return undefined;
  }
}

function fromConfig(registry: string, environment: Environment, path: string): Credentials | undefined {
  if (!existsSync(path)) return undefined;
  const config = readConfig(path);
  const helper = config.credHelpers?.[registry] ?? config.credsStore;
  return helper ? fromHelper(helper, registry, environment, path) : fromLogins(registry, config);
}

function fromLogins(registry: string, { auths }: DockerConfig): Credentials | undefined {
  const login =
    auths?.[registry] ??
    Object.entries(auths ?? {}).find(([key]) => registryOfLoginKey(key) === registry)?.[1];
  if (!login?.auth && !login?.username && !login?.identitytoken) return undefined;
  const [username = '', ...password] = login.auth
    ? Buffer.from(login.auth, 'base64').toString('utf8').split(':')
    : [login.username, login.password];
  const token = login.identitytoken ? { identitytoken: login.identitytoken } : {};
  return { username, password: password.join(':'), ...token };
}

/**
 * Gets credentials from `docker-credential-<helper>` as `docker` does: the helper reads the registry from standard input and
 * prints JSON. Returns undefined when the helper has no credentials for the registry.
 */
function fromHelper(
  helper: string,
  registry: string,
  env: Environment,
  path: string,
): Credentials | undefined {
  const program = `docker-credential-${helper}`;
  const failed = (why: string) =>
    new ShoalError('invalid-argument', `--with-registry-auth: ${program}, which ${path} names, ${why}`);
  if (!/^[\w.-]+$/.test(helper)) throw failed('is not the name of a credential helper');
  const result = spawnSync(program, ['get'], {
    input: registry,
    env,
    encoding: 'utf8',
    timeout: helperTimeoutMs,
  });
  // If the helper doesn't read its input, `result.error` is set even when the helper has answered. So check only the exit status.
  if (result.status === null) throw failed(`can't be run: ${messageOf(result.error ?? result.signal)}`);
  const output = result.stdout.trim();
  if (result.status !== 0) {
    if (/credentials not found/i.test(output)) return undefined;
    throw failed(`exited with status ${result.status}: ${output || result.stderr.trim()}`);
  }
  const answer = answerOf(output);
  if (answer === undefined) throw failed('printed no JSON with a Username and a Secret');
  const { Username, Secret } = answer;
  if (Username === '<token>') return { username: '', password: '', identitytoken: Secret };
  return { username: Username, password: Secret };
}

function answerOf(text: string): { Username: string; Secret: string } | undefined {
  try {
    const { Username, Secret } = JSON.parse(text) as { Username?: unknown; Secret?: unknown };
    return typeof Username === 'string' && typeof Secret === 'string' ? { Username, Secret } : undefined;
  } catch {
    return undefined;
  }
}

function readConfig(path: string): DockerConfig {
  try {
    return JSON.parse(readFileSync(path, 'utf8')) as DockerConfig;
  } catch (error) {
    throw new ShoalError(
      'invalid-argument',
      `--with-registry-auth: ${path} can't be read: ${messageOf(error)}`,
    );
  }
}
