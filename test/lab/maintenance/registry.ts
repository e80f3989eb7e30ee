/** A registry on the loopback address of a lab host. Each repository has the same three empty images, tagged 1, 2 and 3. */
import { createHash } from 'node:crypto';
import { createServer } from 'node:http';
import { gzipSync } from 'node:zlib';
import type { LabHost } from '../lab.ts';

export const registry = '127.0.0.1:5000';
const contents = new Map<string, { readonly mediaType: string; readonly bytes: Buffer }>();

const digestOf = (bytes: Buffer) => `sha256:${createHash('sha256').update(bytes).digest('hex')}`;

function add(type: string, content: Buffer | object) {
  const mediaType = `application/vnd.oci.image.${type}`;
  const bytes = Buffer.isBuffer(content) ? content : Buffer.from(JSON.stringify(content));
  contents.set(digestOf(bytes), { mediaType, bytes });
  return { mediaType, digest: digestOf(bytes), size: bytes.length };
}

export const digests = ['1', '2', '3'].map((tag) => {
  const emptyTar = Buffer.alloc(1024);
  const rootfs = { type: 'layers', diff_ids: [digestOf(emptyTar)] };
  const config = add('config.v1+json', {
    os: 'linux',
    architecture: 'amd64',
    config: { Cmd: [tag] },
    rootfs,
  });
  const layers = [add('layer.v1.tar+gzip', gzipSync(emptyTar))];
  const { digest } = add('manifest.v1+json', { schemaVersion: 2, config, layers });
  contents.set(tag, contents.get(digest)!);
  return digest;
});

export function serve(): void {
  createServer(({ url = '' }, response) => {
    const content = contents.get(url.split('/').at(-1)!);
    if (!content) return void response.writeHead(url === '/v2/' ? 200 : 404).end();
    const { mediaType, bytes } = content;
    const headers = {
      'Content-Type': mediaType,
      'Content-Length': bytes.length,
      'Docker-Content-Digest': digestOf(bytes),
    };
    response.writeHead(200, headers).end(bytes);
  }).listen(5000, '127.0.0.1');
}

/** Starts the registry, which begins to answer shortly after this function returns, and exits with the host. */
export async function startRegistry(host: LabHost): Promise<void> {
  const program = `import('${import.meta.url}').then(({ serve }) => serve())`;
  await host.exec('sh', '-c', '"$0" -e "$1" >/dev/null 2>&1 &', process.execPath, program);
}
