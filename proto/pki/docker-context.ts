/** Builds the file that gives a user's key and certificate to the docker CLI. The dashboard's browser code uses it too. */
import { packTar } from 'modern-tar';
import type { IssuedResponse } from '../api/users.ts';

/** The archive that `docker context import` reads. */
export function dockerContext(
  { Name, Endpoint, TrustRoot, Certificate }: IssuedResponse,
  keyPem: string,
): Promise<Uint8Array<ArrayBuffer>> {
  const meta = {
    Name,
    Metadata: { Description: `Shoal user ${Name}` },
    Endpoints: { docker: { Host: `tcp://${Endpoint}`, SkipTLSVerify: false } },
  };
  const files = {
    'meta.json': JSON.stringify(meta),
    'tls/docker/ca.pem': TrustRoot,
    'tls/docker/cert.pem': Certificate,
    'tls/docker/key.pem': keyPem,
  };
  return packTar(
    Object.entries(files).map(([name, text]) => {
      const body = new TextEncoder().encode(text);
      return { header: { name, size: body.length, mode: 0o600 }, body };
    }),
  );
}
