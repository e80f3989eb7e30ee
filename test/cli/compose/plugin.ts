/** The Compose plugin that deploy/setup.sh unpacks. SHOAL_COMPOSE_BIN names a folder with another `docker-compose`. */
import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';

// This file runs from dist/test/cli/compose.
const unpacked = resolve(import.meta.dirname, '../../../../deploy/engine');
/** This folder has a docker CLI without plugins. */
export const dockerFolder = join(unpacked, 'usr/bin');
export const unpackedComposeFolder = join(unpacked, 'compose/usr/bin');
export const composeFolder = process.env.SHOAL_COMPOSE_BIN ?? unpackedComposeFolder;
export const composeProgram = join(composeFolder, 'docker-compose');
/** This folder has the docker CLI 29 and Compose 5, once deploy/conda-programs.sh has run. */
export const condaDockerFolder = resolve(unpacked, '../../node_modules/.cache/shoal-conda-docker/bin');

/** Skips the tests of a `describe` on a machine without the plugin. */
export function needsCompose(): void {
  before(function () {
    if (!existsSync(composeProgram)) this.skip();
  });
}
