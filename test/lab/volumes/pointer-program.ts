/**
 * Runs one operation of `Pointers` on a lab host, where it sees the engine's mounts: pointer-program.js OPERATION FOLDER DEVICE_NUMBER [CONTAINER_ID].
 * The volume has the name of the mirror's folder.
 */
import { basename } from 'node:path';
import { DockerEngine } from '../../../agent/engine/docker/docker-engine.ts';
import { EngineMounts } from '../../../agent/volumes/mirrors/engine-mounts.ts';
import { Pointers } from '../../../agent/volumes/mirrors/pointers.ts';
import { realClock as clock, realRandom as random } from '../../../cli/runtime.ts';
import { silentLog as log } from '../../../proto/runtime/runtime.ts';

const [operation = '', folder = '', deviceNumber = '', containerId = ''] = process.argv.slice(2);
const name = basename(folder);
const entry = { id: name, name, folder, labels: {}, owner: '0:0', bytes: 0, headroom: 0 };
const engine = new DockerEngine({ address: '/run/docker.sock', clock, random });
const mounts = new EngineMounts(clock, () => deviceNumber);
let onChecked = () => {};
const pointers = new Pointers({
  engine,
  mounts,
  clock,
  log,
  entryNamed: () => entry,
  onChecked: () => onChecked(),
});

function check(): Promise<void> {
  return new Promise((resolve) => {
    onChecked = resolve;
    pointers.checkIn(0, name);
  });
}

const operations: Record<string, () => Promise<void>> = {
  check,
  ensure: () => pointers.ensure(entry).then(check),
  remove: () => pointers.remove(entry),
  start: () => pointers.whileMounted(entry, containerId, () => engine.start(containerId)),
  'exit-in-start': () =>
    pointers.whileMounted(entry, containerId, () => engine.start(containerId).then(() => process.exit())),
};
await operations[operation]!();
console.log(JSON.stringify(pointers.unreplicated(name) ?? null));
process.exit();
