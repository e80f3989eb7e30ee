/** The file that gives a user's key and certificate to browsers. */
import { spawnSync } from 'node:child_process';
import { createPrivateKey } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { IssuedResponse } from '../../../proto/api/users.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';

/** Throws when browserFile would fail for lack of its program. */
export function requireOpenssl(): void {
  openssl(['version']);
}

/** PKCS #12, encrypted with `password`. */
export function browserFile(
  { Name, Certificate, TrustRoot }: IssuedResponse,
  keyPem: string,
  password: string,
): Uint8Array {
  const directory = mkdtempSync(join(tmpdir(), 'shoal-user-'));
  try {
    const input = join(directory, 'user.pem');
    const key = createPrivateKey(keyPem).export({
      type: 'pkcs8',
      format: 'pem',
      cipher: 'aes-256-cbc',
      passphrase: password,
    });
    writeFileSync(input, key + Certificate + TrustRoot);
    const passwords = ['-passin', 'env:PASSWORD', '-passout', 'env:PASSWORD'];
    return openssl(['pkcs12', '-export', '-in', input, '-name', `Shoal user ${Name}`, ...passwords], {
      PASSWORD: password,
    });
  } finally {
    rmSync(directory, { recursive: true });
  }
}

function openssl(args: readonly string[], env: Record<string, string> = {}): Buffer {
  const { status, stdout, stderr, error } = spawnSync('openssl', args, { env: { ...process.env, ...env } });
  if (status === 0) return stdout;
  const reason = error ? 'it is not installed' : String(stderr).trim();
  throw new ShoalError('failed-precondition', `--browser needs the program openssl: ${reason}`);
}
