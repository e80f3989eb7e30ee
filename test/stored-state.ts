/** `npm run stored-state`: writes a release's folder, backup and list of objects to manager/formats (see its README.md). */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { type Change, newMeta } from '../manager/model/change.ts';
import { type Kind, kinds, type ObjectOf } from '../manager/model/tables.ts';
import { newId } from '../proto/objects/ids.ts';
import { commandLine } from './command-line.ts';
import { Bed, decideNothing } from './manager/formats/bed.ts';
import { backupKey, formats, oldContents, placeOldFormat } from './manager/formats/formats.ts';
import { seededRandom } from './simulation/effects/random.ts';

/** An example of each kind and field that is new in the release. It is code, so that the type checker sees it. */
const examples: { [K in Kind]?: Partial<ObjectOf[K]> } = {};

const usage = 'usage: npm run stored-state -- LAST_VERSION VERSION (see test/manager/formats/README.md)';

function refuse(reason: string): never {
  console.error(reason);
  process.exit(2);
}

const [last, version] = commandLine(usage, { allowPositionals: true }).positionals;
if (!last || !version) refuse(usage);
const folder = join(formats, version);
if (existsSync(folder)) refuse(`${folder} exists: remove it first, unless it is committed`);

const bed = new Bed();
placeOldFormat(bed.disk, last);
const nodeId = oldContents(last).objects.node![0]!.ID;
const manager = await bed.start({ kind: 'restart' }, { nodeId, decide: decideNothing });
const { store } = manager;
await bed.untilUpgraded();

const ids = seededRandom(1);
const finish = <T>(work: Promise<T>) => bed.clock.runFor(work, 10_000);
const exampleChanges = () =>
  Object.entries(examples).map(([kind, fields]) => {
    const [stored] = store.list(kind as Kind);
    const object = { ...(stored ?? newMeta(newId(ids))), ...fields };
    return { op: stored ? 'update' : 'create', kind, object } as Change;
  });
const snapshots = () =>
  String([...bed.disk.durableFiles().keys()].filter((name) => /^snapshot-[-\d]+$/.test(name)));
await finish(manager.propose(exampleChanges()));
// A snapshot that has already begun may lack the examples.
await bed.clock.run(100);
for (const before = snapshots(); snapshots() === before;) await finish(manager.propose([]));
await finish(manager.propose(exampleChanges()));

writeFileSync(`${folder}.backup`, await buffer(await finish(manager.sealedBackup(backupKey))));
const objects = Object.fromEntries(kinds.map((kind) => [kind, store.list(kind)]));
writeFileSync(`${folder}.json`, JSON.stringify({ objects, audit: store.auditRecords() }, null, 2));
bed.kill();
mkdirSync(folder);
for (const [name, data] of bed.disk.durableFiles()) writeFileSync(join(folder, name), data);
console.log(
  `describe('data of ${version}, with objects of every kind', () => everyKindTests('${version}', ${store.cluster()!.FeatureVersion}));`,
);
