/** Recorded output of real engines for one small image (see saved/record.sh), and a fake docker program that replays it. */
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { type InspectedImage, localImageOf } from '../../../cli/client/local-docker.ts';
import { composeProgram } from '../compose/plugin.ts';

// This file runs from dist/test/cli/image.
const folder = resolve(import.meta.dirname, '../../../../test/cli/image/saved');

export type Recording = 'classic-20' | 'classic-28' | 'containerd-28' | 'zstd-28';

export function savedImage(name: Recording) {
  const [inspected] = JSON.parse(readFileSync(join(folder, `${name}.json`), 'utf8')) as [InspectedImage];
  return {
    image: localImageOf(inspected),
    archive: gunzipSync(readFileSync(join(folder, `${name}.tar.gz`))),
  };
}

/** A fake docker that has one image under all names, and no buildx. Compose reads projects as usual, and builds are only recorded. */
export class StandInDocker {
  /** A value for PATH that finds the fake docker. */
  readonly path: string;
  readonly #folder: string;

  constructor(parent: string) {
    const own = join(parent, 'docker');
    this.#folder = own;
    this.path = `${own}${delimiter}${process.env.PATH}`;
    mkdirSync(own);
    symlinkSync(folder, join(own, 'saved'));
    const script = `#!/bin/sh
image=$(cat ${own}/image)
case "$*" in
  "image inspect"*) [ "$image" ] || { echo "Error: No such image" >&2; exit 1; }; cat ${own}/saved/$image.json ;;
  "image save"*) echo save >>${own}/calls; gzip -dc ${own}/saved/$image.tar.gz ;;
  version*) echo \${ENGINE_PLATFORM:-linux/amd64} ;;
  compose*" build "*) all=$*; echo "build \${all##* -- } for $DOCKER_DEFAULT_PLATFORM" >>${own}/calls; echo building; [ "$image" ] ;;
  compose*) shift; exec ${composeProgram} "$@" ;;
  *) exit 1 ;;
esac
`;
    writeFileSync(join(own, 'docker'), script, { mode: 0o755 });
    this.use(undefined);
  }

  /** Sets the image that the fake docker has. Without an image, builds fail. */
  use(image: Recording | undefined): void {
    writeFileSync(join(this.#folder, 'image'), image ?? '');
    writeFileSync(join(this.#folder, 'calls'), '');
  }

  /** The builds and saves since the last call of `use`. */
  get calls(): string[] {
    return readFileSync(join(this.#folder, 'calls'), 'utf8').split('\n').filter(Boolean);
  }
}
