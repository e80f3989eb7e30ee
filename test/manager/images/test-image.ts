/** Builds test images whose layers are arbitrary bytes. That is enough for managers, because they never unpack a layer. */
import { createHash } from 'node:crypto';
import type { ListedImage } from '../../../proto/api/images.ts';
import type { Answer } from '../api/host.ts';

export const digestOf = (bytes: Buffer | string) =>
  `sha256:${createHash('sha256').update(bytes).digest('hex')}`;

export interface TestImage {
  readonly config: string;
  /** The image's blobs by digest, including the configuration. */
  readonly blobs: ReadonlyMap<string, Buffer>;
}

export function testImage(...layers: (string | Buffer)[]): TestImage {
  const config = JSON.stringify({
    os: 'linux',
    architecture: 'amd64',
    config: { Volumes: { '/data': {} } },
    rootfs: { type: 'layers', diff_ids: layers.map(digestOf) },
  });
  const blobs = new Map([config, ...layers].map((bytes) => [digestOf(bytes), Buffer.from(bytes)]));
  return { config: digestOf(config), blobs };
}

interface Client {
  post(url: string, body: unknown): Promise<Answer>;
  send(method: string, url: string, body: Buffer): Promise<Answer>;
}

/** Runs the three steps of a push. Throws the text of any error response. */
export async function push(
  client: Client,
  Name: string,
  { config, blobs }: TestImage,
  fields: object = {},
): Promise<ListedImage & { sent: string[] }> {
  const jsonOf = ({ status, text, json }: Answer) => {
    if (status >= 300) throw new Error(`${status} ${text}`);
    return json;
  };
  const { Missing } = jsonOf(await client.post('/swarm/images/missing', { Digests: [...blobs.keys()] }));
  for (const digest of Missing) {
    const bytes = blobs.get(digest)!;
    jsonOf(await client.send('PUT', `/swarm/images/blobs/${digest}?size=${bytes.length}`, bytes));
  }
  const stored = jsonOf(
    await client.post('/swarm/images', { Name, Config: config, IsTagged: true, ...fields }),
  );
  return { ...stored, sent: Missing };
}
