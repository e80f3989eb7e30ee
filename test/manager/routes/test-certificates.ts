/** Creates test certificates for host names with openssl, as users would. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

export interface PemFiles {
  /** The leaf certificate, followed by its issuer. */
  readonly chain: string;
  readonly key: string;
  readonly issuerKey: string;
}

export function certificateFor(names: readonly string[], days = 90, { isSelfSigned = false } = {}): PemFiles {
  const cwd = mkdtempSync(join(tmpdir(), 'shoal-certificate-'));
  const create = (name: string, ...more: string[]) =>
    execFileSync(
      'openssl',
      [
        'req',
        '-x509',
        '-newkey',
        'ec',
        '-pkeyopt',
        'ec_paramgen_curve:P-256',
        '-nodes',
        '-days',
        String(days),
      ].concat(['-subj', `/CN=${name}`, '-keyout', `${name}.key`, '-out', `${name}.pem`], more),
      { cwd, stdio: 'pipe' },
    );
  const read = (name: string) => readFileSync(join(cwd, name), 'utf8');
  try {
    create('issuer');
    create(
      'leaf',
      ...(isSelfSigned ? [] : ['-CA', 'issuer.pem', '-CAkey', 'issuer.key']),
      '-addext',
      `subjectAltName=${names.map((name) => `DNS:${name}`)}`,
    );
    return {
      chain: read('leaf.pem') + (isSelfSigned ? '' : read('issuer.pem')),
      key: read('leaf.key'),
      issuerKey: read('issuer.key'),
    };
  } finally {
    rmSync(cwd, { recursive: true });
  }
}
