/**
 * shoal-pause pauses containers for a backup, and resumes them even if shoald fails. In: `--engine ADDRESS --limit-ms NUMBER CONTAINER…`. Closing
 * standard input ends the pause. Out: see agent/engine/docker/docker-pauses.ts.
 */
import { parseArgs } from 'node:util';
import { connectEngine } from '../agent/engine/docker/connection.ts';
import { holdPause } from '../agent/engine/docker/docker-pauses.ts';
import { EngineClient } from '../proto/engine/engine-client.ts';
import { setProcessName } from './daemon/service/process-name.ts';
import { realClock } from './runtime.ts';

const { values, positionals } = parseArgs({
  options: { engine: { type: 'string' }, 'limit-ms': { type: 'string' } },
  allowPositionals: true,
});
const { engine } = values;
const limitMs = Number(values['limit-ms']);
if (engine === undefined || !(limitMs > 0)) {
  process.stderr.write('shoal-pause: shoald starts this program, with --engine ADDRESS --limit-ms NUMBER\n');
  process.exit(2);
}
setProcessName('shoal-pause');
// Ignore write errors, which occur when shoald has been killed and no longer reads the output.
process.stdout.on('error', () => {});
// A signal ends the pause early. The program then reports nothing, so that shoald discards the copy that it was making.
let isInterrupted = false;
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) {
  process.on(signal, () => {
    isInterrupted = true;
    process.stdin.destroy();
  });
}
const api = new EngineClient({ clock: realClock, connectEngine: () => connectEngine(engine) });
await holdPause(api, positionals, limitMs, process.stdin, (line) => {
  if (!isInterrupted) process.stdout.write(`${line}\n`);
});
process.stdin.destroy();
