/**
 * Removes containers that this daemon started under another node id. Deleting a data directory by hand, to recover from a damaged
 * log, also deletes the node's identity. The old containers would then keep running beside their replacements. The node's id is
 * therefore stored in the run directory, which survives that deletion.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Engine } from '../../agent/engine/engine.ts';
import { nodeIdLabel } from '../../proto/objects/container-labels.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Log } from '../../proto/runtime/runtime.ts';

const idFile = 'node-id';

/**
 * Removes the containers of the stored node id if that is not `nodeId`, and stores `nodeId`. Never rejects: when the
 * engine does not answer, the next start tries again.
 */
export async function removeStaleContainers(
  engine: Engine,
  runDir: string,
  nodeId: string,
  log: Log,
): Promise<void> {
  const path = join(runDir, idFile);
  try {
    const former = existsSync(path) ? readFileSync(path, 'utf8').trim() : '';
    if (former === nodeId) return;
    const left = former === '' ? [] : await engine.list({ [nodeIdLabel]: former });
    for (const { id } of left) {
      log.info(
        { container: id, node: former },
        'removing a stale container of this daemon’s previous node id',
      );
      await engine.remove(id);
    }
    mkdirSync(runDir, { recursive: true, mode: 0o700 });
    writeFileSync(path, nodeId, { mode: 0o600 });
  } catch (error) {
    log.warn(
      { reason: messageOf(error) },
      'the stale containers of this daemon’s previous node id could not be removed',
    );
  }
}

/**
 * Deletes the stored node id after the node has left its cluster and removed its containers. Also removes the run directory if it
 * is empty.
 */
export function forgetNodeId(runDir: string): void {
  if (!existsSync(runDir)) return;
  rmSync(join(runDir, idFile), { force: true });
  if (readdirSync(runDir).length === 0) rmdirSync(runDir);
}
