/** What must stay the same when the application changes from the Swarm to Shoal, or back. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { movedEngineSocket } from '../../../../proto/engine/socket-paths.ts';
import { waitFor } from '../../lab.ts';
import { safety } from '../../safety.ts';
import { publishedPage } from '../checks.ts';
import { boundMs, busybox, type SwarmLab, type System, secrets } from './swarm-lab.ts';

export const savedState = '/var/lib/docker/swarm.before-shoal';

/** Each script prints lines without ids, which are the same in both systems. */
const descriptions = {
  nodes: `docker node inspect $(docker node ls -q) \
    -f '{{.Description.Hostname}} {{.Status.State}} {{.Spec.Role}} {{.Spec.Availability}} {{range $k, $v := .Spec.Labels}}{{$k}}={{$v}},{{end}}'`,
  services: `docker service ls --format '{{.Name}} {{.Mode}} {{.Replicas}} {{.Ports}}' | sed 's/ job .*/ job/'`,
  constraints: `docker service inspect $(docker service ls -q) \
    -f '{{.Spec.Name}} {{with .Spec.TaskTemplate.Placement}}{{range .Constraints}}{{.}},{{end}}{{end}}'`,
  slots: "docker service ps shop_db shop_shard -f desired-state=running --format '{{.Name}} {{.Node}}'",
  subnets:
    "docker network inspect shop_front shop_back -f '{{.Name}} {{range .IPAM.Config}}{{.Subnet}}{{end}}'",
  secrets: "docker secret inspect $(docker secret ls -q) -f '{{.Spec.Name}} {{json .Spec.Labels}}'",
  configs: "docker config inspect $(docker config ls -q) -f '{{.Spec.Name}} {{json .Spec.Data}}'",
  autolock:
    "docker info -f '{{.Swarm.Cluster.Spec.EncryptionConfig.AutoLockManagers}}'; docker swarm unlock-key -q",
};

const sortedLines = (text: string) => text.split(/ *\n/).filter(Boolean).sort();

async function describeCluster(lab: SwarmLab, system: System): Promise<Record<string, string[]>> {
  const parts = Object.entries(descriptions).map(async ([name, script]) => [
    name,
    sortedLines(await lab.cluster(system, script)),
  ]);
  return Object.fromEntries(await Promise.all(parts));
}

function jobRuns(lab: SwarmLab): Promise<string[]> {
  return lab.onHosts('cat /var/lib/docker/volumes/shop_migrations/_data/runs 2>/dev/null || true');
}

export interface Snapshot {
  readonly cluster: Record<string, string[]>;
  readonly jobRuns: readonly string[];
  readonly stops: number;
}

export async function takeSnapshot(lab: SwarmLab, system: System): Promise<Snapshot> {
  return {
    cluster: await describeCluster(lab, system),
    jobRuns: await jobRuns(lab),
    stops: lab.record('graceful/stops').length,
  };
}

/** Returns the running containers of all services but the job. */
export async function runningTasks(lab: SwarmLab): Promise<string[]> {
  const lists = await lab.onHosts(
    "docker ps -f label=com.docker.swarm.task.id --format '{{.Names}} {{.ID}}'",
  );
  return sortedLines(lists.join('\n')).filter((line) => !line.startsWith('shop_migrate'));
}

/** Returns what `work` returns, and fails if it has changed the cluster, a task, or Shoal's installation. */
export async function withoutChange<T>(lab: SwarmLab, system: System, work: () => Promise<T>): Promise<T> {
  const observe = async () => ({
    ...(await takeSnapshot(lab, system)),
    tasks: await runningTasks(lab),
    specs: await lab.cluster(
      system,
      "docker service inspect $(docker service ls -q) -f '{{json .Spec}}' | sort",
    ),
    hosts: await lab.onHosts(`docker info -f '{{.Swarm.LocalNodeState}}'; command -v shoal || true
      ls -d ${savedState} 2>/dev/null || true`),
  });
  const before = await observe();
  const result = await work();
  assert.deepEqual(await observe(), before);
  return result;
}

/** Waits for new rows, and then looks for every row that was ever acknowledged. */
export async function assertNoRowIsMissing(lab: SwarmLab): Promise<void> {
  const earlier = lab.record('writer/rows').length;
  await waitFor('new rows', boundMs, () => lab.record('writer/rows').length > earlier + 1);
  const acknowledged = lab.record('writer/rows');
  const { host, id } = await lab.containerOf('shop_db');
  const stored = new Set((await host.shell(`docker exec ${id} psql -Atc 'select id from rows'`)).split('\n'));
  const missing = acknowledged.filter((row) => !stored.has(row));
  safety.deepEqual(
    missing,
    [],
    `${missing.length} of ${acknowledged.length} rows are missing on ${host.name}`,
  );
}

export async function assertTraefikAnswers(lab: SwarmLab): Promise<void> {
  const request = ['-sSf', '--noproxy', '*', '-m', '5', '-H', 'Host: shop.lab.test', lab.manager.address];
  const page = await waitFor('Traefik’s route', boundMs, () => lab.onSwitch('curl', ...request));
  assert.equal(page.stdout, 'shop\n');
}

/** The application works under `system` with all its data, and the cluster is as it was `before`. */
export async function assertApplicationWorks(lab: SwarmLab, system: System, before: Snapshot): Promise<void> {
  // After a takeover, the usual socket shows Shoal's state.
  const states =
    await lab.onHosts(`! test -S ${movedEngineSocket} || export DOCKER_HOST=unix://${movedEngineSocket}
    docker info -f '{{.Swarm.LocalNodeState}}'`);
  assert.deepEqual(new Set(states), new Set([system === 'swarm' ? 'active' : 'inactive']));
  await lab.waitForTasks(system);
  await assertNoRowIsMissing(lab);
  await assertTraefikAnswers(lab);
  assert.deepEqual(await describeCluster(lab, system), before.cluster);
  assert.deepEqual(await jobRuns(lab), before.jobRuns, 'the job must not run again');

  const { host, id } = await lab.containerOf('shop_vault');
  const file =
    await host.shell(`file=/proc/$(docker inspect -f '{{.State.Pid}}' ${id})/root/run/secrets/binary
    stat -c '%a %u %g' $file; base64 -w 0 $file`);
  safety.equal(file, `400 1234 1235\n${secrets.binary!.toString('base64')}`);
}

/** Reads all secrets through a new service, because no other service has the unused one. */
export async function assertSecretsAreIdentical(lab: SwarmLab, system: System): Promise<void> {
  const flags = Object.keys(secrets).map((name) => `--secret ${name}`);
  await lab.cluster(
    system,
    `docker service create -d --name reader --constraint node.hostname==${lab.manager.name} --stop-signal KILL \
      --with-registry-auth ${flags.join(' ')} ${busybox} sleep 1d`,
  );
  const { host, id } = await waitFor('the secrets’ reader', boundMs, () => lab.containerOf('reader'));
  for (const [name, value] of Object.entries(secrets)) {
    const found = await host.shell(`docker exec ${id} cat /run/secrets/${name} | base64 -w 0`);
    safety.equal(found, value.toString('base64'), name);
  }
  await lab.cluster(system, 'docker service rm reader');
  await waitFor('the reader’s end', boundMs, async () => !(await host.shell(`docker ps -q -f id=${id}`)));
}

/** Searches `output`, the journals and the files of all machines for the unlock key and the secrets, also in base64. */
export async function assertNoSecretIsWritten(lab: SwarmLab, output: string): Promise<void> {
  const starts = Object.values(secrets).map((value) => value.subarray(0, 15));
  const texts = starts.flatMap((start) => [start.toString(), start.toString('base64')]);
  texts.push(lab.unlockKey.replace('SWMKEY-1-', ''));
  for (const text of texts) safety.ok(!output.includes(text), `the output has ${text}`);

  writeFileSync(join(lab.sharedDir, 'secret-texts'), texts.join('\n'));
  // -xdev leaves out the tmpfs mounts of tasks. The file in /mnt shows that the search works.
  const script = `shopt -s nullglob; journalctl --sync; journalctl --all -o export | grep -aFf /mnt/secret-texts || true
    find /mnt/stack/binary /tmp /var/tmp /var/log /var/{lib,cache}/shoal* /root /home -xdev -type f \
      -exec grep -lsFf /mnt/secret-texts {} + || true`;
  for (const host of [...lab.hosts, lab.workstation.host])
    safety.equal(await host.shell(script), '/mnt/stack/binary', host.name);
}

/** Everything that must hold after a takeover, which has printed `output`. */
export async function assertTakenOver(lab: SwarmLab, before: Snapshot, output: string): Promise<void> {
  await assertApplicationWorks(lab, 'shoal', before);
  assert.ok(
    lab.record('graceful/stops').length > before.stops,
    'a task must get SIGTERM and its grace period',
  );
  for (const host of [lab.manager, lab.worker]) assert.equal(await publishedPage(lab, host), 'shop');
  assert.match(await lab.workstation.shell('shoal doctor'), /nothing found/);
  await assertSecretsAreIdentical(lab, 'shoal');
  await lab.onHosts(`test -d ${savedState}`);
  await assertNoSecretIsWritten(lab, output);
}
