/** Tests how setup keeps contexts, with daemons in this process. A stand-in for ssh leads from a host's name to the socket of that name. */
import assert from 'node:assert/strict';
import { mkdtempSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { currentContext, findContext, saveContext, useContext } from '../../../cli/client/contexts.ts';
import { savedHost, saveHost } from '../../../cli/client/saved-connection.ts';
import { realClock } from '../../../cli/runtime.ts';
import { knownClusters, saveConnection } from '../../../cli/setup/connection.ts';
import { planContext } from '../../../cli/setup/context-plan.ts';
import { type ApiListener, listen } from '../../../manager/api/listeners.ts';
import { createApi } from '../../../manager/api/server.ts';
import type { ListedNode } from '../../../proto/api/docker.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { freePort } from '../clusters/daemon.ts';
import { clusterOf, Hosts } from '../clusters/hosts.ts';

const urlsOf = (names: string) => names.split(' ').map((name) => `ssh://${name}`);

describe('the context that shoal setup saves', function () {
  this.timeout(60_000);
  const hosts = new Hosts();
  const original = { ...process.env };
  const listeners: ApiListener[] = [];
  const prod = { id: '', managers: [] as ListedNode[] };
  const staging = { ...prod };

  async function start(name: string) {
    const port = await freePort();
    const daemon = await hosts.start(port, realClock, silentLog, { hostname: name });
    listeners.push(
      await listen(createApi(daemon), [`unix://${join(hosts.folder, name)}`], { log: silentLog }),
    );
    return { daemon, port };
  }

  async function create(first: string, ...others: string[]) {
    const { daemon, port } = await start(first);
    await daemon.init({});
    const { store } = clusterOf(daemon);
    const request = { RemoteAddrs: [`127.0.0.1:${port}`], JoinToken: store.cluster()!.JoinTokens.Manager };
    for (const name of others) await (await start(name)).daemon.join(request);
    return { id: store.cluster()!.ID, managers: store.list('node') };
  }

  /** Ends a run that names `names`, which are all managers. */
  async function finish(
    cluster: typeof prod,
    names: string,
    { name = undefined as string | undefined, isNew = false, replaces = false } = {},
  ) {
    const urls = urlsOf(names);
    const plan = planContext(knownClusters(), urls, isNew ? undefined : cluster.id, name);
    assert.deepEqual(plan.faults, []);
    const usable = urls.map((url) => ({ url }));
    const result = await saveConnection(plan, { ...cluster, urls, usable }, replaces, () => {});
    return { ...result, ...plan, managers: findContext(plan.name)?.managers };
  }

  async function saveProd(names: string, clusterId = prod.id) {
    await saveContext({ name: 'prod', clusterId, managers: urlsOf(names) });
    await useContext('prod');
  }

  before(async () => {
    Object.assign(prod, await create('p1', 'p2', 'p3'));
    Object.assign(staging, await create('s1'));
    const relay = 'process.stdin.pipe(require("net").connect(process.argv[1])).pipe(process.stdout)';
    const ssh = `#!/bin/sh
      [ "$1" != -O ] || exit 255
      shift $(($# - 2))
      [ -e ${hosts.folder}/$1 ] || { echo "ssh: connect to host $1: No route to host" >&2; exit 255; }
      exec ${process.execPath} -e '${relay}' ${hosts.folder}/$1`;
    writeFileSync(join(hosts.folder, 'ssh'), ssh, { mode: 0o755 });
  });
  beforeEach(() => {
    const HOME = mkdtempSync(join(hosts.folder, 'home-'));
    const PATH = `${hosts.folder}:${original.PATH}`;
    Object.assign(process.env, { HOME, DOCKER_CONFIG: HOME, PATH, SHOAL_HOST: '', SHOAL_CONTEXT: '' });
  });
  after(async () => {
    for (const name of Object.keys(process.env)) if (!(name in original)) delete process.env[name];
    Object.assign(process.env, original);
    for (const listener of listeners) await listener.close();
    await hosts.close();
  });

  it('has all managers, and stays the saved connection when a second cluster is set up', async () => {
    const first = await finish(prod, 'p1 p2 p3', { isNew: true });
    assert.deepEqual([first.name, first.managers, first.others], ['shoal', urlsOf('p1 p2 p3'), []]);
    const second = await finish(staging, 's1', { isNew: true });
    assert.deepEqual([second.name, second.others, savedHost()], ['shoal-2', ['shoal'], 'ssh://p1']);
    assert.match(second.warning!, /still connects to cluster shoal\. .*"shoal context use shoal-2"/);
    await finish(staging, 's1', { replaces: true });
    assert.deepEqual([currentContext()?.name, savedHost()], ['shoal-2', 'ssh://s1']);
  });

  it('keeps a manager that is not named, and drops a removed one', async () => {
    await saveProd('gone p2 p3');
    assert.deepEqual((await finish(prod, 'p1 p3')).managers, urlsOf('p2 p3 p1'));
    assert.deepEqual([currentContext()?.name, savedHost()], ['prod', 'ssh://p2']);
  });

  it('keeps a silent host while it may be a manager, but not a host of another cluster', async () => {
    await saveProd('down s1 p1');
    assert.deepEqual((await finish(prod, 'p1')).managers, urlsOf('p1 down'));
  });

  it('takes over a saved connection only if it leads to the same cluster', async () => {
    await saveHost('ssh://p2');
    assert.match(
      (await finish(staging, 's1', { name: 'staging' })).warning!,
      /still connects to ssh:\/\/p2\./,
    );
    assert.deepEqual([currentContext(), findContext('staging')?.managers], [undefined, ['ssh://s1']]);
    assert.deepEqual((await finish(prod, 'p1', { name: 'prod' })).managers, urlsOf('p2 p1'));
    assert.equal(currentContext()?.name, 'prod');
    symlinkSync('s1', join(hosts.folder, 'alias'));
    await saveHost('ssh://alias');
    assert.equal((await finish(staging, 's1')).warning, undefined);
    assert.equal(currentContext()?.name, 'staging');
  });

  it('reports a manager that later commands can’t use, and repeats a login that ufw may have refused', async () => {
    const urls = urlsOf('refusing late s1');
    const pause = async () => symlinkSync('p2', join(hosts.folder, 'late'));
    const usable = urls.map((url) => ({ url, pause: url === 'ssh://late' ? pause : undefined }));
    const { faults } = await saveConnection(
      planContext(knownClusters(), urls, prod.id),
      { ...prod, urls, usable },
      false,
      () => {},
    );
    assert.match(faults.join('\n'), /^.*refusing: No route to host\nssh:\/\/s1 leads to another daemon.*$/);
    assert.deepEqual(currentContext()?.managers, ['ssh://late']);
  });

  it('is missing if the group docker is declined for all managers', async () => {
    const urls = urlsOf('p1');
    const { warning } = await saveConnection(
      planContext(knownClusters(), urls, prod.id),
      { ...prod, urls, usable: [] },
      false,
      () => {},
    );
    assert.match(warning!, /no manager can be used from this machine/);
    assert.equal(savedHost(), undefined);
  });

  it('never follows a reinstalled manager into another cluster', async () => {
    await saveProd('s1 p2 p3');
    assert.match(
      planContext(knownClusters(), ['ssh://s1'], undefined, 'prod').faults[0]!,
      /name one of its managers.* prod names another cluster/,
    );
    assert.match((await finish(staging, 's1', { isNew: true })).warning!, /still connects to cluster prod/);
    assert.deepEqual([currentContext()?.managers, savedHost()], [urlsOf('p2 p3'), 'ssh://p2']);
  });

  it('keeps its name if all its managers were reinstalled and set up again', async () => {
    await saveProd('s1', 'former');
    assert.deepEqual((await finish(staging, 's1', { isNew: true })).others, []);
    assert.deepEqual([currentContext()?.name, currentContext()?.clusterId], ['prod', staging.id]);
  });

  it('says when a variable leads later commands elsewhere', async () => {
    process.env.SHOAL_HOST = 'ssh://p1';
    assert.match((await finish(staging, 's1')).warning!, /still connects to ssh:\/\/p1, because SHOAL_HOST/);
  });
});
