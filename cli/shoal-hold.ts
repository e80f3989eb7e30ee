/**
 * shoal-hold keeps the input and output of a one-off container while shoald restarts. In: `--engine ADDRESS --socket PATH CONTAINER`. Out: see
 * agent/engine/docker/docker-attachments.ts.
 */
import { parseArgs } from 'node:util';
import { connectEngine } from '../agent/engine/docker/connection.ts';
import { holdAttachment } from '../agent/engine/docker/docker-attachments.ts';
import { EngineClient } from '../proto/engine/engine-client.ts';
import { moveToOwnScope } from '../proto/runtime/detached-process.ts';
import { setProcessName } from './daemon/service/process-name.ts';
import { realClock } from './runtime.ts';

const { values, positionals } = parseArgs({
  options: { engine: { type: 'string' }, socket: { type: 'string' } },
  allowPositionals: true,
});
const { engine, socket } = values;
const [container] = positionals;
if (engine === undefined || socket === undefined || container === undefined) {
  process.stderr.write(
    'shoal-hold: shoald starts this program, with --engine ADDRESS --socket PATH CONTAINER\n',
  );
  process.exit(2);
}
setProcessName('shoal-hold');
void moveToOwnScope('shoal-hold', 'Shoal: input and output of a one-off container');
const api = new EngineClient({ clock: realClock, connectEngine: () => connectEngine(engine) });
await holdAttachment(api, container, socket);
// Output that no client has fetched would keep this process running.
process.exit(0);
