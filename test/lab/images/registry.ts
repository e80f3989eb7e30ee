/** Debian's docker-registry with TLS and passwords, as the private registry `registry:5000` of a lab. */
import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { machine } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { registryPackages } from './real-images.ts';

const run = promisify(execFile);

export const registryAddress = 'registry:5000';

export interface RegistryUser {
  readonly name: string;
  readonly password: string;
  /** A directory for DOCKER_CONFIG in which this user is logged in. */
  readonly dockerConfig: string;
}

export interface Registry {
  /** Engines need this certificate as /etc/docker/certs.d/registry:5000/ca.crt. */
  readonly caCertificate: string;
  /** The passwords have three consecutive lengths, so that each password has different base64 padding. */
  readonly users: readonly RegistryUser[];
  /** Makes the registry accept connections without answering until `work` has finished. */
  whileFrozen<T>(work: () => Promise<T>): Promise<T>;
  /** Stops the registry. A registry on a lab's switch also stops with the lab. */
  stop(): Promise<void>;
}

/**
 * Starts a registry that keeps its files in `folder`. Hosts reach it under the name `registry`. `enter` is the command prefix that enters the registry's
 * network namespace, for example `['nsenter', '--net=/run/netns/switch']`.
 */
export async function startRegistry(folder: string, enter: readonly string[]): Promise<Registry> {
  const inside = (...command: string[]) => run(enter[0]!, [...enter.slice(1), ...command]);
  const packages = await registryPackages();
  mkdirSync(folder, { recursive: true });
  const [certificate, key, htpasswd, config] = ['ca.crt', 'key.pem', 'htpasswd', 'config.json'].map((name) =>
    join(folder, name),
  ) as [string, string, string, string];
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=registry';
  const names = ['-addext', 'subjectAltName=DNS:registry'];
  await run('openssl', [...request.split(' '), ...names, '-keyout', key, '-out', certificate]);

  const users = [1, 2, 3].map((number) =>
    loggedInUser(folder, `user${number}`, `secret${'x'.repeat(number)}`),
  );
  const env = { LD_LIBRARY_PATH: join(packages, `usr/lib/${machine()}-linux-gnu`) };
  const lines = await Promise.all(
    users.map(({ name, password }) =>
      run(join(packages, 'usr/bin/htpasswd'), ['-Bbn', name, password], { env }),
    ),
  );
  writeFileSync(htpasswd, lines.map(({ stdout }) => `${stdout.trim()}\n`).join(''));

  const settings = {
    version: '0.1',
    storage: { filesystem: { rootdirectory: join(folder, 'images') } },
    http: { addr: ':5000', tls: { certificate, key } },
    auth: { htpasswd: { realm: 'lab', path: htpasswd } },
  };
  writeFileSync(config, JSON.stringify(settings));
  const log = join(folder, 'registry.log');
  const serve = '"$0" serve "$1" </dev/null >"$2" 2>&1 & echo $!';
  const started = await inside('sh', '-c', serve, join(packages, 'usr/bin/docker-registry'), config, log);
  await waitFor(`the registry (see ${log})`, 30_000, () =>
    readFileSync(log, 'utf8').includes('listening on'),
  );
  const signal = async (name: string) =>
    void (await inside('sh', '-c', `kill -${name} ${started.stdout.trim()}`));
  return {
    caCertificate: readFileSync(certificate, 'utf8'),
    users,
    whileFrozen: (work) =>
      signal('STOP')
        .then(work)
        .finally(() => signal('CONT')),
    stop: () => signal('TERM'),
  };
}

function loggedInUser(folder: string, name: string, password: string): RegistryUser {
  const dockerConfig = join(folder, name);
  const auth = Buffer.from(`${name}:${password}`).toString('base64');
  mkdirSync(dockerConfig, { recursive: true });
  writeFileSync(
    join(dockerConfig, 'config.json'),
    JSON.stringify({ auths: { [registryAddress]: { auth } } }),
  );
  return { name, password, dockerConfig };
}

/** Starts a registry on the lab's switch, and makes the engines of all hosts trust it. */
export async function startLabRegistry(lab: Lab): Promise<Registry> {
  const enter = ['env', `LAB_NAME=${lab.name}`, lab.scriptPath, 'exec', 'sw'];
  const registry = await startRegistry(`/var/lib/${lab.name}/registry`, enter);
  for (const host of lab.hosts) {
    const certificates = `/var/lib/${lab.name}/${host.name}/etc-docker/certs.d/${registryAddress}`;
    mkdirSync(certificates, { recursive: true });
    writeFileSync(join(certificates, 'ca.crt'), registry.caCertificate);
  }
  return registry;
}

/** Pushes an image of the host's engine as `registry:5000/<name>`, and removes that name from the engine. Returns the name. */
export async function pushImage(
  registry: Registry,
  host: LabHost,
  image: string,
  name = image,
): Promise<string> {
  const pushed = `${registryAddress}/${name}`;
  await host.engine('tag', image, pushed);
  await host.engine('--config', registry.users[0]!.dockerConfig, 'push', pushed);
  await host.engine('rmi', pushed);
  return pushed;
}
