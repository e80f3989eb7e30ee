/** Compares the stored data, the running containers and the CLI's reports with the model. */
import assert from 'node:assert/strict';
import { waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { nowMs } from './client.ts';
import { projectName, secondVolumeOf } from './forms.ts';
import {
  hostNames,
  isHostDirectory,
  isReachable,
  liveHosts,
  type Model,
  runs,
  type Snapshot,
  type Store,
  storeNamed,
  usableHosts,
  withStores,
  writesToPartialData,
  wrongRows,
} from './model.ts';
import type { Operator } from './operator.ts';
import { baseOf, directoryOf, webReplicas } from './project.ts';

/** How long the cluster may take to reach the model's state and to report that state. */
export const settleMs = 120_000;

interface VolumeRow {
  readonly Name: string;
  readonly Node: string;
  readonly Users: string;
  readonly State: string;
}

function assertSame(what: string, actual: readonly string[], expected: readonly string[]): true {
  const [found, wanted] = [actual, expected].map((lines) => [...lines].sort().join(', '));
  assert.ok(found === wanted, `${what}:\n  found:    ${found}\n  expected: ${wanted}`);
  return true;
}

/** Checks the cluster against the model. Also records the hosts that the cluster has chosen, and the names of the volumes. */
export async function checkState(operator: Operator): Promise<void> {
  await waitForNodes(operator);
  operator.model = await waitFor('the containers and their status', settleMs, async () => {
    const model = withVolumes(operator.model, await operator.list<VolumeRow>('shoal volume ls'));
    await checkContainers(operator, model);
    return model;
  });
  const { model } = operator;
  await Promise.all(
    model.stores.filter((store) => runs(model, store)).map((store) => checkData(operator, store)),
  );
}

export async function waitForNodes(operator: Operator): Promise<void> {
  const { off, drained } = operator.model;
  const expected = hostNames.map(
    (host) =>
      `${host} ${host === off ? 'Down Unreachable' : 'Ready Reachable'} ${host === drained ? 'Drain' : 'Active'}`,
  );
  await waitFor('the status of the nodes', settleMs, async () => {
    const { output } = await operator.shell(
      `shoal node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}} {{.Availability}}'`,
    );
    const lines = output.replace('Leader', 'Reachable').split('\n');
    return assertSame(
      'node ls',
      lines.filter((line) => !line.startsWith('Warning')),
      expected,
    );
  });
}

/** Checks the rows of `volume ls`, and returns the model updated with the listed names and hosts. */
function withVolumes(model: Model, rows: readonly VolumeRow[]): Model {
  const listed = rows
    .map(({ Name, Node, Users, State }) => `\n  ${Name} on ${Node}, ${State}, used by ${Users}`)
    .join('');
  // A pin (`slot:…`) binds a service to a node only temporarily. By now, the record of the service's directory must have replaced the pin.
  assert.ok(!rows.some(({ Name }) => Name.startsWith('slot:')), `volume ls shows a pin:${listed}`);
  return withStores(model, model.stores, (store) => {
    if (store.storage === 'share') return {};
    const user = new RegExp(`\\b${projectName}_${model.settings[store.name]!.service}\\b`);
    const isOfStore = ({ Name, Users }: VolumeRow) =>
      model.isUp ? user.test(Users) && Name !== secondVolumeOf(store.name) : Name === store.volume;
    const row = rows.find(isOfStore);
    const wrong = `volume ls is wrong about ${store.name}, whose data is ${store.data} (${store.host ?? 'any host'}):${listed}`;
    if (store.data === 'absent') {
      assert.notEqual(row?.State, 'ready', wrong);
      return {};
    }
    const state = store.data === 'lost' ? 'node-removed' : isReachable(model, store) ? 'ready' : 'node-down';
    assert.equal(row?.State, state, wrong);
    if (store.data === 'lost') return {};
    assert.ok((store.host ? [store.host] : usableHosts(model)).includes(row.Node), wrong);
    return { host: row.Node, volume: row.Name };
  });
}

/** Checks which containers the engines run, and that `compose ps` agrees with the engines. */
async function checkContainers(operator: Operator, model: Model): Promise<void> {
  const onHosts = liveHosts(model).map(async (host) => {
    const format = '{{.Label "com.docker.swarm.service.name"}}';
    const { stdout } = await operator.machines.host(host).engine('ps', '--format', format);
    return stdout
      .split('\n')
      .flatMap((name) => (name ? [`${name.slice(projectName.length + 1)} on ${host}`] : []));
  });
  const containers = (await Promise.all(onHosts)).flat();
  const stores = model.stores.filter((store) => runs(model, store));
  const serviceOf = ({ name }: Store) => model.settings[name]!.service;
  const tied = stores.filter(({ storage }) => storage !== 'share');
  const free = [
    ...stores.filter((store) => !tied.includes(store)).map(serviceOf),
    ...Array<string>(model.isUp ? webReplicas : 0).fill('web'),
  ];
  const withoutHostIfFree = (container: string) =>
    free.find((service) => usableHosts(model).some((host) => container === `${service} on ${host}`)) ??
    container;
  assertSame('the containers that run', containers.map(withoutHostIfFree), [
    ...tied.map((store) => `${serviceOf(store)} on ${store.host}`),
    ...free,
  ]);
  if (model.deployer !== 'compose up') return;
  const rows = await operator.list<{ Service: string; Node: string }>(
    `shoal compose -p ${projectName} ps --status running`,
  );
  assertSame(
    'compose ps',
    rows.map(({ Service, Node }) => `${Service} on ${Node}`),
    containers,
  );
}

/** Reads the store through the route of each host that is up. Wrong data fails the check at once. */
async function checkData(operator: Operator, store: Store): Promise<void> {
  const { model, client } = operator;
  const { name, contents } = store;
  const { release, setting } = model.settings[name]!;
  const sinceMs = nowMs();
  // Without acknowledged writes, later steps could not detect data loss.
  await waitFor(`${name} to acknowledge a write`, settleMs, () =>
    client.writesTo(name).some(({ sentMs, answer }) => answer && sentMs > sinceMs),
  );
  for (const host of liveHosts(model)) {
    const atMs = nowMs();
    const { rows, state } = await waitFor(`${name} to answer through ${host}`, settleMs, async () => {
      const answer = await client.read(name, host);
      assertSame(`the version of ${name}`, [answer.version!], [`release ${release}, setting ${setting}`]);
      return answer;
    });
    const { missing, unexpected } = wrongRows(contents, client.writesTo(name), rows, atMs);
    safety.ok(
      missing.length === 0,
      `${name} has lost ${rowsText(missing)} that it had acknowledged, and has ${rowsText(rows)}`,
    );
    safety.ok(
      unexpected.length === 0,
      `${name} has ${rowsText(unexpected)} of data that was replaced or removed`,
    );
    safety.ok(state === 'intact', `${name} finds that ${state}`);
  }
  if (isHostDirectory(store) || store.storage === 'share') await checkPath(operator, store);
}

/** Checks that a store's rows are at the path that the project names. */
async function checkPath({ model, machines }: Operator, store: Store): Promise<void> {
  const path = `${directoryOf(store, machines.roots)}/${store.storage === 'host file' ? 'rows' : 'rows.db'}`;
  const host = machines.host(store.host ?? liveHosts(model)[0]!);
  const { stdout: found } = await host.exec('sh', '-c', 'find "$0" -size +0 || true', path);
  safety.ok(found !== '', `${store.name} has not written to ${path} on ${host.name}`);
}

/** Restores each snapshot that was reported as saved since `before` into a new volume, and compares its rows. */
export async function checkNewSnapshots(operator: Operator, before: Model): Promise<void> {
  for (const store of operator.model.stores) {
    const known = storeNamed(before, store.name).snapshots;
    for (const snapshot of store.snapshots)
      if (!known.includes(snapshot)) await checkSnapshot(operator, store, snapshot);
  }
}

async function checkSnapshot(
  operator: Operator,
  store: Store,
  { id, volume, contents }: Snapshot,
): Promise<void> {
  // The snapshot must also be of use when the volume's own node is lost.
  const hosts = usableHosts(operator.model);
  const host = hosts.find((name) => name !== store.host) ?? hosts[0]!;
  const prefix = volume === store.volume ? '' : 'copy ';
  const print = `docker run --rm -i --network none --entrypoint /rows-of-export ${baseOf(store)}-store:1 '${prefix}'`;
  await operator.run(`shoal volume restore ${volume} ${id} --as trial --node ${host}`);
  const { isDone, stdout, output } = await operator.shell(`shoal volume export trial - | ${print}`);
  safety.ok(isDone, `snapshot ${id} of ${volume} can't be read:\n${output}`);
  const rows = stdout.split('\n').filter(Boolean).map(Number);
  const { missing, unexpected } = wrongRows(contents, operator.client.writesTo(store.name), rows, nowMs());
  safety.ok(
    missing.length === 0,
    `snapshot ${id} of ${volume} lacks ${rowsText(missing)}, and has ${rowsText(rows)}`,
  );
  safety.ok(unexpected.length === 0, `snapshot ${id} of ${volume} has ${rowsText(unexpected)} of other data`);
  await operator.run('shoal volume rm trial');
}

/** Checks that the route exists on each host exactly while the project is up, and that no request since `losslessSinceMs` got an error of the proxy. */
export async function checkRoute(operator: Operator, losslessSinceMs: number): Promise<void> {
  const { model, client } = operator;
  const hosts = liveHosts(model);
  await waitFor('the route', settleMs, async () => {
    const rows = await operator.list<{ Service: string; Tasks: string }>('shoal route ls');
    const listed = rows.map(({ Service, Tasks }) => `${Service} ${Tasks}`);
    assertSame('route ls', listed, model.isUp ? [`${projectName}_web ${webReplicas}`] : []);
    const answers = await Promise.all(hosts.map((host) => client.isRouted(host)));
    return assertSame(
      'the hosts that answer the route',
      hosts.filter((_, at) => answers[at]),
      model.isUp ? hosts : [],
    );
  });
  const errors = client.proxyErrors.filter(({ sentMs }) => sentMs >= losslessSinceMs);
  assert.ok(errors.length === 0, `the proxy has answered with errors: ${JSON.stringify(errors)}`);
}

/** Checks that no store has answered a request with empty or partly loaded data since `sinceMs`. */
export function checkAnswersSince({ model, client }: Operator, before: Model, sinceMs: number): void {
  for (const { name, contents } of model.stores) {
    const writes = writesToPartialData(
      storeNamed(before, name).contents,
      contents,
      client.writesTo(name),
      sinceMs,
    );
    safety.ok(
      writes.length === 0,
      `${name} has acknowledged writes while it lacked its data: ${JSON.stringify(writes)}`,
    );
  }
}

function rowsText(rows: readonly number[]): string {
  return rows.length === 0 ? 'no rows' : `${rows.length} rows (sent from ${rows[0]} to ${rows.at(-1)} ms)`;
}
