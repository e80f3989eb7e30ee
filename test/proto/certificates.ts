/** Creates certificates for tests: a root, and node certificates in the form that the cluster CA issues. */
import 'reflect-metadata';
import { webcrypto } from 'node:crypto';
import * as x509 from '@peculiar/x509';
import type { Role } from '../../proto/rpc/caller-identity.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';

const algorithm = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
const usages: KeyUsage[] = ['sign', 'verify'];
type KeyUsage = 'sign' | 'verify';

export interface TestRoot {
  readonly pem: string;
  /** Issues a certificate, and returns it with its key and the root certificate. */
  issue(subject: { nodeId: string; role: Role; clusterId: string }): Promise<NodeIdentity>;
}

/** Creates a root certificate and its key. The root and the certificates that it issues are valid from 2020 to 2100. */
export async function makeRoot(name = 'swarm-ca'): Promise<TestRoot> {
  x509.cryptoProvider.set(webcrypto as unknown as Parameters<typeof x509.cryptoProvider.set>[1]);
  const notBefore = new Date('2020-01-01T00:00:00Z');
  const notAfter = new Date('2100-01-01T00:00:00Z');
  const keys = await webcrypto.subtle.generateKey(algorithm, true, usages);
  const root = await x509.X509CertificateGenerator.createSelfSigned({
    serialNumber: '01',
    name: `CN=${name}`,
    notBefore,
    notAfter,
    signingAlgorithm: algorithm,
    keys,
    extensions: [
      new x509.BasicConstraintsExtension(true, 1, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
    ],
  });
  let serial = 1;
  return {
    pem: root.toString('pem'),
    async issue({ nodeId, role, clusterId }) {
      serial++;
      const nodeKeys = await webcrypto.subtle.generateKey(algorithm, true, usages);
      const certificate = await x509.X509CertificateGenerator.create({
        serialNumber: serial.toString(16).padStart(2, '0'),
        subject: `O=${clusterId}, OU=swarm-${role}, CN=${nodeId}`,
        issuer: root.subject,
        notBefore,
        notAfter,
        signingAlgorithm: algorithm,
        publicKey: nodeKeys.publicKey,
        signingKey: keys.privateKey,
        extensions: [
          new x509.ExtendedKeyUsageExtension([
            x509.ExtendedKeyUsage.serverAuth,
            x509.ExtendedKeyUsage.clientAuth,
          ]),
          new x509.SubjectAlternativeNameExtension([
            { type: 'dns', value: `swarm-${role}` },
            { type: 'dns', value: nodeId },
            { type: 'dns', value: 'swarm-ca' },
          ]),
        ],
      });
      const key = await webcrypto.subtle.exportKey('pkcs8', nodeKeys.privateKey);
      return {
        certificatePem: certificate.toString('pem'),
        keyPem: x509.PemConverter.encode(key, 'PRIVATE KEY'),
        rootsPem: root.toString('pem'),
      };
    },
  };
}
