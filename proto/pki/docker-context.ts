/** The file that gives a user's key and certificate to the docker CLI. The dashboard's page writes it too. */
import { createTar } from 'nanotar';
import type { IssuedResponse } from '../api/users.ts';

/** The archive that `docker context import` reads. */
export function dockerContext(
  { Name, Endpoint, TrustRoot, Certificate }: IssuedResponse,
  keyPem: string,
): Uint8Array {
  const meta = {
    Name,
    Metadata: { Description: `Shoal user ${Name}` },
    Endpoints: { docker: { Host: `tcp://${Endpoint}`, SkipTLSVerify: false } },
  };
  const files = [
    { name: 'meta.json', data: JSON.stringify(meta) },
    { name: 'tls/docker/ca.pem', data: TrustRoot },
    { name: 'tls/docker/cert.pem', data: Certificate },
    { name: 'tls/docker/key.pem', data: keyPem },
  ];
  return createTar(files, { attrs: { mode: '600', uid: 0, gid: 0 } });
}
