/** Runs Debian's pebble, an ACME server for tests, on a lab's switch. Pebble resolves names with the lab's resolver, and validates challenges on port 80. */
import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { isInstalled } from '../../conda-programs.ts';
import { labMissing, type Output, waitFor } from '../lab.ts';

/** Returns why routes can't be tested in the lab on this machine; undefined when they can. */
export function routesLabMissing(): string | undefined {
  const path = `${process.env.PATH}:/usr/sbin`;
  const missing = ['haproxy', 'pebble', 'openssl'].filter((program) => !isInstalled(program, path));
  return labMissing() ?? (missing.length > 0 ? `the lab needs ${missing.join(', ')}` : undefined);
}

export interface Pebble {
  /** The flags of `shoal swarm update` that choose this authority. */
  readonly flags: readonly string[];
  /** The root certificate file with which clients verify pebble's certificates. */
  readonly rootFile: string;
  /** Returns how many orders pebble has accepted. */
  orders(): number;
  /** Returns how many challenge requests pebble has started. */
  validations(): number;
}

export interface PebbleOptions {
  /** A directory for pebble's files. */
  readonly folder: string;
  /** Runs a command on the switch. */
  readonly onSwitch: (...command: string[]) => Promise<Output>;
  readonly switchAddress?: string;
  readonly port?: number;
  /** The address of a name server that replaces the lab's resolver. */
  readonly nameServer?: string;
  /** Lifetime of the issued certificates. The default is 90 days. */
  readonly lifetimeSeconds?: number;
}

/** Writes a self-signed certificate for `name` (`DNS:…` or `IP:…`) and its key. */
export async function selfSigned(path: string, name: string): Promise<{ certificate: string; key: string }> {
  const files = { certificate: `${path}.crt`, key: `${path}.key` };
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=lab';
  const rest = ['-addext', `subjectAltName=${name}`, '-keyout', files.key, '-out', files.certificate];
  await promisify(execFile)('openssl', [...request.split(' '), ...rest]);
  return files;
}

/** Starts pebble, which exits with the lab. */
export async function startPebble(options: PebbleOptions): Promise<Pebble> {
  const { folder, onSwitch, switchAddress = '10.77.0.1', port = 14_000 } = options;
  mkdirSync(folder, { recursive: true });
  const { certificate, key } = await selfSigned(join(folder, 'directory'), `IP:${switchAddress}`);
  const [config, log, rootFile] = [
    join(folder, 'config.json'),
    join(folder, 'log'),
    join(folder, 'root.crt'),
  ];
  const management = `${switchAddress}:${port + 1_000}`;
  const pebble = {
    listenAddress: `${switchAddress}:${port}`,
    managementListenAddress: management,
    certificate,
    privateKey: key,
    httpPort: 80,
    tlsPort: 443,
    certificateValidityPeriod: options.lifetimeSeconds ?? 90 * 86_400,
  };
  writeFileSync(config, JSON.stringify({ pebble }));
  // By default pebble waits up to 15 s before a validation, and skips the validation for half of the renewals.
  const settings = 'PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0';
  const dns = options.nameServer ? `-dnsserver ${options.nameServer}:53` : '';
  await onSwitch('sh', '-c', `${settings} pebble ${dns} -config "$0" </dev/null >"$1" 2>&1 &`, config, log);
  const curl = ['curl', '-sSf', '--noproxy', '*', '--cacert', certificate, '-o', rootFile];
  await waitFor(`pebble (see ${log})`, 60_000, () => onSwitch(...curl, `https://${management}/roots/0`));
  const count = (text: string) => readFileSync(log, 'utf8').split(text).length - 1;
  return {
    flags: ['--acme-directory', `https://${pebble.listenAddress}/dir`, '--acme-ca', certificate],
    rootFile,
    orders: () => count('Added order '),
    validations: () => count('Attempting to validate w/ HTTP'),
  };
}
