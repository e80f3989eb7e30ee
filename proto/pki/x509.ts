/**
 * Creates keys, certificate requests and certificates. This is the only file that uses the X.509 library, which runs on
 * node:crypto's WebCrypto. Managers sign with this module, and agents create their requests with it. The caller chooses subject,
 * names and lifetime. The module reads no clock and stores no key.
 */
import 'reflect-metadata';
import { createHash, createPrivateKey, createPublicKey, type KeyObject, sign, webcrypto } from 'node:crypto';
import { AsnConvert, OctetString } from '@peculiar/asn1-schema';
import * as asn from '@peculiar/asn1-x509';
import * as x509 from '@peculiar/x509';
import type { TLSInfo } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';
import { issuerOf } from './certificate.ts';

const crypto = webcrypto as unknown as Parameters<typeof x509.cryptoProvider.set>[1];
x509.cryptoProvider.set(crypto);

const keyAlgorithm = { name: 'ECDSA', namedCurve: 'P-256' } as const;
const signingAlgorithm = { name: 'ECDSA', hash: 'SHA-256' } as const;
const ecdsaWithSha256 = '1.2.840.10045.4.3.2';
const requestMaxBytes = 64 * 1024;
const rsaMinBits = 2048;
const acceptedCurves: readonly string[] = ['prime256v1', 'secp384r1', 'secp521r1'];
const acceptedHashes: readonly string[] = ['SHA-256', 'SHA-384', 'SHA-512'];

/** A certificate authority's certificate and its key (PKCS#8), in PEM. */
export interface Authority {
  readonly certificatePem: string;
  readonly keyPem: string;
}

/** The contents of a new certificate. Times in ms since the epoch; `serial` are 16 random bytes. */
export interface CertificateContent {
  readonly subject: { readonly organization: string; readonly unit: string; readonly commonName: string };
  readonly dnsNames: readonly string[];
  readonly ipAddresses?: readonly string[];
  /** Restricts the certificate to clients or servers. If absent, it is valid for both. */
  readonly only?: 'clientAuth' | 'serverAuth';
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
  readonly serial: Uint8Array;
}

/** A new self-signed authority (ECDSA P-256) whose subject is the common name alone. */
export async function makeAuthority(content: {
  readonly commonName: string;
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
  readonly serial: Uint8Array;
}): Promise<Authority> {
  const keys = await newKeyPair();
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    serialNumber: serialHex(content.serial),
    name: [{ CN: [content.commonName] }],
    notBefore: new Date(content.notBeforeMs),
    notAfter: new Date(content.notAfterMs),
    signingAlgorithm,
    keys,
    extensions: [
      new x509.BasicConstraintsExtension(true, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return { certificatePem: pemOf(certificate), keyPem: await exportKey(keys.privateKey) };
}

/** Creates a key (PKCS#8) and a certificate request for that key, both in PEM. The subject is left empty. */
export async function makeRequest(): Promise<{ requestPem: string; keyPem: string }> {
  const keys = await newKeyPair();
  const request = await x509.Pkcs10CertificateRequestGenerator.create({ keys, signingAlgorithm });
  return { requestPem: pemOf(request), keyPem: await exportKey(keys.privateKey) };
}

/**
 * Creates a certificate for the key in a request, signed by `issuer`. Only the key is taken from the request. Throws `invalid-argument` when the request
 * can't be read, is not signed by its own key, or has a weak key.
 */
export async function signRequest(
  requestPem: string,
  issuer: Authority,
  content: CertificateContent,
): Promise<string> {
  const subjectPublicKeyInfo = AsnConvert.parse(
    (await checkedPublicKey(requestPem)).rawData,
    asn.SubjectPublicKeyInfo,
  );
  const { organization, unit, commonName } = content.subject;
  const subject = new x509.Name([{ O: [organization] }, { OU: [unit] }, { CN: [commonName] }]);
  const usages = content.only ? [content.only] : (['serverAuth', 'clientAuth'] as const);
  const names = [
    ...content.dnsNames.map((dNSName) => new asn.GeneralName({ dNSName })),
    ...(content.ipAddresses ?? []).map((iPAddress) => new asn.GeneralName({ iPAddress })),
  ];
  const { name, authorityKeyId, key } = issuerFields(issuer);
  const signatureAlgorithm = new asn.AlgorithmIdentifier({ algorithm: ecdsaWithSha256 });
  // X509CertificateGenerator is avoided, because it encodes and parses each part several times, which would slow down every join.
  const tbsCertificate = new asn.TBSCertificate({
    version: asn.Version.v3,
    serialNumber: Uint8Array.from(Buffer.from(serialHex(content.serial), 'hex')).buffer,
    signature: signatureAlgorithm,
    issuer: name,
    validity: new asn.Validity({
      notBefore: new Date(content.notBeforeMs),
      notAfter: new Date(content.notAfterMs),
    }),
    subject: AsnConvert.parse(subject.toArrayBuffer(), asn.Name),
    subjectPublicKeyInfo,
    extensions: new asn.Extensions([
      extension(asn.id_ce_basicConstraints, new asn.BasicConstraints({ cA: false }), true),
      extension(
        asn.id_ce_keyUsage,
        new asn.KeyUsage(asn.KeyUsageFlags.digitalSignature | asn.KeyUsageFlags.keyEncipherment),
        true,
      ),
      extension(
        asn.id_ce_extKeyUsage,
        new asn.ExtendedKeyUsage(usages.map((usage) => x509.ExtendedKeyUsage[usage])),
      ),
      ...(names.length > 0
        ? [extension(asn.id_ce_subjectAltName, new asn.SubjectAlternativeName(names))]
        : []),
      extension(asn.id_ce_subjectKeyIdentifier, keyIdOf(subjectPublicKeyInfo)),
      authorityKeyId,
    ]),
  });
  const signature = sign('sha256', Buffer.from(AsnConvert.serialize(tbsCertificate)), key);
  const certificate = new asn.Certificate({
    tbsCertificate,
    signatureAlgorithm,
    signatureValue: Uint8Array.from(signature).buffer,
  });
  return `${x509.PemConverter.encode(AsnConvert.serialize(certificate), 'CERTIFICATE')}\n`;
}

let lastIssuer: (Authority & { name: asn.Name; authorityKeyId: asn.Extension; key: KeyObject }) | undefined;

/**
 * Returns the issuer's fields for new certificates, and its signing key. They are cached, because they change only when the root
 * is rotated.
 */
function issuerFields({ certificatePem, keyPem }: Authority): NonNullable<typeof lastIssuer> {
  if (lastIssuer?.certificatePem === certificatePem && lastIssuer.keyPem === keyPem) return lastIssuer;
  const { tbsCertificate } = AsnConvert.parse(x509.PemConverter.decodeFirst(certificatePem), asn.Certificate);
  const keyIdentifier = keyIdOf(tbsCertificate.subjectPublicKeyInfo);
  const authorityKeyId = extension(
    asn.id_ce_authorityKeyIdentifier,
    new asn.AuthorityKeyIdentifier({ keyIdentifier }),
  );
  lastIssuer = {
    certificatePem,
    keyPem,
    name: tbsCertificate.subject,
    authorityKeyId,
    key: createPrivateKey(keyPem),
  };
  return lastIssuer;
}

function extension(extnID: string, value: object, critical = false): asn.Extension {
  return new asn.Extension({ extnID, critical, extnValue: new OctetString(AsnConvert.serialize(value)) });
}

/** Computes the key identifier by the first method of RFC 5280, 4.2.1.2. */
function keyIdOf({ subjectPublicKey }: asn.SubjectPublicKeyInfo): asn.KeyIdentifier {
  return new asn.KeyIdentifier(createHash('sha1').update(Buffer.from(subjectPublicKey)).digest());
}

/**
 * Returns a copy of an authority's certificate in PEM, with the same key, name and validity, but signed by `issuer`. Nodes that trust only `issuer` then
 * accept the certificates that the authority signs.
 */
export async function crossSign(subjectPem: string, issuer: Authority, serial: Uint8Array): Promise<string> {
  const subject = new x509.X509Certificate(subjectPem);
  const issuerCertificate = new x509.X509Certificate(issuer.certificatePem);
  const certificate = await x509.X509CertificateGenerator.create({
    serialNumber: serialHex(serial),
    subject: subject.subjectName,
    issuer: issuerCertificate.subjectName,
    notBefore: subject.notBefore,
    notAfter: subject.notAfter,
    signingAlgorithm,
    publicKey: subject.publicKey,
    signingKey: await importKey(issuer.keyPem),
    extensions: [
      new x509.BasicConstraintsExtension(true, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(subject.publicKey),
      await x509.AuthorityKeyIdentifierExtension.create(issuerCertificate.publicKey),
    ],
  });
  return pemOf(certificate);
}

/** The root that a node trusts and the issuer of its certificate, as Docker's API shows them. */
export function tlsInfoOf(identity: { readonly certificatePem: string; readonly rootsPem: string }): TLSInfo {
  return tlsInfoOfIssuer(issuerOf(identity), identity.rootsPem);
}

/** Returns the TLSInfo for nodes that trust `rootsPem` and get their certificates from the authority `issuerPem`. */
export function tlsInfoOfIssuer(issuerPem: string, rootsPem: string): TLSInfo {
  const issuer = new x509.X509Certificate(issuerPem);
  return {
    TrustRoot: rootsPem,
    CertIssuerSubject: Buffer.from(issuer.subjectName.toArrayBuffer()).toString('base64'),
    CertIssuerPublicKey: Buffer.from(issuer.publicKey.rawData).toString('base64'),
  };
}

async function checkedPublicKey(requestPem: string): Promise<x509.PublicKey> {
  if (requestPem.length > requestMaxBytes) {
    throw new ShoalError('too-large', `the certificate request is larger than ${requestMaxBytes} bytes`);
  }
  const request = readRequest(requestPem);
  const key = createPublicKey({ key: Buffer.from(request.publicKey.rawData), format: 'der', type: 'spki' });
  const weakness = weaknessOf(key);
  if (weakness) throw requestError(weakness);
  const hash = (request.signatureAlgorithm as { hash?: { name?: string } }).hash?.name ?? 'an unknown hash';
  if (!acceptedHashes.includes(hash))
    throw requestError(`it is signed with ${hash}, but SHA-256 or stronger is needed`);
  const isSigned = await request.verify().catch(() => false);
  if (!isSigned) throw requestError('it is not signed with its own key');
  return request.publicKey;
}

function readRequest(requestPem: string): x509.Pkcs10CertificateRequest {
  if (!/-----BEGIN (NEW )?CERTIFICATE REQUEST-----/.test(requestPem)) {
    throw requestError('it is not a certificate request in PEM');
  }
  try {
    return new x509.Pkcs10CertificateRequest(requestPem);
  } catch {
    throw requestError('it can not be read');
  }
}

function requestError(fault: string): ShoalError {
  return new ShoalError('invalid-argument', `the certificate request is refused: ${fault}`);
}

/** Why a key is not accepted; undefined when it is. */
function weaknessOf(key: KeyObject): string | undefined {
  const details = key.asymmetricKeyDetails ?? {};
  if (key.asymmetricKeyType === 'ec') {
    const curve = details.namedCurve ?? 'unknown';
    return acceptedCurves.includes(curve)
      ? undefined
      : `its key is on the curve ${curve}, but P-256 is needed`;
  }
  if (key.asymmetricKeyType === 'rsa') {
    const bits = details.modulusLength ?? 0;
    return bits >= rsaMinBits
      ? undefined
      : `its RSA key has ${bits} bits, but at least ${rsaMinBits} are needed`;
  }
  return `its key is of type ${key.asymmetricKeyType ?? 'unknown'}, but ECDSA or RSA is needed`;
}

async function newKeyPair(): Promise<webcrypto.CryptoKeyPair> {
  return webcrypto.subtle.generateKey(keyAlgorithm, true, ['sign', 'verify']);
}

async function exportKey(key: webcrypto.CryptoKey): Promise<string> {
  const der = await webcrypto.subtle.exportKey('pkcs8', key);
  return `${x509.PemConverter.encode(der, 'PRIVATE KEY')}\n`;
}

function importKey(keyPem: string): Promise<webcrypto.CryptoKey> {
  const der = x509.PemConverter.decodeFirst(keyPem);
  return webcrypto.subtle.importKey('pkcs8', der, keyAlgorithm, false, ['sign']);
}

function pemOf(object: { toString(format: 'pem'): string }): string {
  return `${object.toString('pem').trimEnd()}\n`;
}

/** Formats a serial as a positive hexadecimal number without leading zeros, as DER requires. */
function serialHex(serial: Uint8Array): string {
  const bytes = Uint8Array.from(serial);
  bytes[0] = (bytes[0]! & 0x3f) | 0x40;
  return Buffer.from(bytes).toString('hex');
}

/** Returns the name of a chain's first certificate in ACME's renewal information (RFC 9773), if it identifies its issuer's key. */
export function renewalIdOf(chainPem: string): string | undefined {
  const { tbsCertificate } = AsnConvert.parse(x509.PemConverter.decodeFirst(chainPem), asn.Certificate);
  const extension = tbsCertificate.extensions?.find(
    ({ extnID }) => extnID === asn.id_ce_authorityKeyIdentifier,
  );
  const keyId = extension && AsnConvert.parse(extension.extnValue, asn.AuthorityKeyIdentifier).keyIdentifier;
  return (
    keyId &&
    [keyId.buffer, tbsCertificate.serialNumber]
      .map((bytes) => Buffer.from(bytes).toString('base64url'))
      .join('.')
  );
}
