import { newMeta } from '../../../manager/model/change.ts';
import { asId, type ImageId } from '../../../proto/objects/ids.ts';
import type { Image } from '../../../proto/objects/image.ts';

export function testImageRecord(IsTagged: boolean): Image {
  const Digest = `sha256:${'01'.repeat(32)}`;
  return {
    ...newMeta(asId<ImageId>('app')),
    Spec: { Name: 'app:1', Labels: {} },
    Digest,
    Config: { Digest, Size: 1 },
    Layers: [],
    Platform: { Architecture: 'amd64', OS: 'linux' },
    Volumes: [],
    PushedAt: new Date(0).toISOString(),
    PushedBy: '',
    IsTagged,
  };
}
