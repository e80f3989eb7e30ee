/** Generates a user's key in the browser, as `shoal user create` does on the client. Only the certificate request is sent. */

/** A DER element of less than 256 bytes. */
function der(tag: number, ...parts: Iterable<number>[]): number[] {
  const content = parts.flatMap((part) => [...part]);
  return [tag, ...(content.length < 0x80 ? [] : [0x81]), content.length, ...content];
}

/** DER allows a leading zero only where the number would otherwise be negative. */
function integer(bytes: Uint8Array): number[] {
  const digits = bytes.subarray(bytes.findIndex((byte) => byte !== 0));
  return der(0x02, digits[0]! < 0x80 ? [] : [0], digits);
}

function pem(label: string, bytes: Iterable<number>): string {
  const lines = btoa(String.fromCharCode(...bytes)).match(/.{1,64}/g)!;
  return `-----BEGIN ${label}-----\n${lines.join('\n')}\n-----END ${label}-----\n`;
}

const ecdsaWithSha256 = der(0x30, der(0x06, [0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02]));

/**
 * An ECDSA P-256 key (PKCS #8), and a request (PKCS #10) without subject or attributes. Such a request always has the
 * same form, so the page needs no X.509 library.
 */
export async function makeUserKey(): Promise<{ requestPem: string; keyPem: string }> {
  const { subtle } = crypto;
  const algorithm = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
  const { publicKey, privateKey } = await subtle.generateKey(algorithm, true, ['sign', 'verify']);
  const spki = new Uint8Array(await subtle.exportKey('spki', publicKey));
  const info = der(0x30, der(0x02, [0]), der(0x30), spki, der(0xa0));
  const raw = new Uint8Array(await subtle.sign(algorithm, privateKey, Uint8Array.from(info)));
  const signature = der(0x30, integer(raw.subarray(0, 32)), integer(raw.subarray(32)));
  return {
    requestPem: pem('CERTIFICATE REQUEST', der(0x30, info, ecdsaWithSha256, der(0x03, [0], signature))),
    keyPem: pem('PRIVATE KEY', new Uint8Array(await subtle.exportKey('pkcs8', privateKey))),
  };
}
