/** Reads what the Swarm's API does not return: the data in anonymous volumes, the logins for images, and the secrets' values. */
import type { ListedNode } from '../../../proto/api/docker.ts';
import { ignoring, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { registryAuthHeaders } from '../../client/registry-auth.ts';
import type { SourceSwarm } from '../../import/import-plan.ts';
import { readSwarm } from '../../import/swarm-reader.ts';
import { valuesIn } from '../facts.ts';
import type { Fleet } from '../fleet.ts';
import { takeoverCommand } from '../programs/programs.ts';
import { filesIn } from './engines.ts';
import { type ImageAccess, type Inspection, imageOf, volumeUses } from './losses.ts';
import type { EngineHost } from './record.ts';

/** The name of the temporary service and of its image. */
const reader = 'shoal-takeover-secrets';
const readerTimeoutMs = 120_000;
const registryTimeoutMs = 30_000;
const emptyArchive = new Uint8Array(1024);

/** `known` are the images that an earlier inspection has looked up. */
export async function inspect(
  fleet: Fleet,
  hosts: readonly EngineHost[],
  engine: ApiClient,
  known: Inspection['images'] = new Map(),
): Promise<Inspection> {
  const all = await readSwarm(engine);
  const swarm = { ...all, services: all.services.filter(({ Spec }) => Spec.Name !== reader) };
  const inspected = hosts.map(async (host) => {
    const remote = fleet.host(host.name);
    const anonymous = volumeUses(host.containers, swarm).filter(({ isAnonymous }) => isAnonymous);
    const pathOf = ({ name }: { name: string }) => `${host.engineRoot}/volumes/${name}/_data`;
    const filled =
      anonymous.length > 0
        ? await remote.run(takeoverCommand('filled', host.engineRoot, ...anonymous.map(pathOf)))
        : '';
    return {
      ...host,
      filled: anonymous.filter((use) => filled.split('\n').includes(pathOf(use))),
    };
  });
  const result = { swarm, hosts: await Promise.all(inspected), images: new Map<string, ImageAccess>() };
  for (const image of new Set(swarm.services.map(imageOf)))
    if (image) result.images.set(image, known.get(image) ?? (await findImage(image, fleet, hosts, engine)));
  return result;
}

async function findImage(
  image: string,
  fleet: Fleet,
  hosts: readonly EngineHost[],
  engine: ApiClient,
): Promise<ImageAccess> {
  const access = await accessTo(image, engine, loginsFor(image, fleet, hosts));
  if (access.refusal === undefined) return access;
  const copies = hosts.map(async ({ name: host }) => {
    const found = await fleet
      .host(host)
      .engine.get<{ Created: string; RootFS: unknown }>(`/images/${image}/json`)
      .catch(ignoring('not-found'));
    // An image has different IDs in the engine's two image stores.
    return found ? { host, content: JSON.stringify([found.Created, found.RootFS]) } : [];
  });
  return { ...access, copies: (await Promise.all(copies)).flat() };
}

/** The Swarm keeps the logins of its services to itself. So this yields the user's, on this machine and on the managers. */
async function* loginsFor(image: string, fleet: Fleet, hosts: readonly EngineHost[]) {
  const headerIn = (environment: NodeJS.ProcessEnv) =>
    registryAuthHeaders(environment, () => {})(image)['X-Registry-Auth'];
  yield { header: headerIn(process.env), origin: 'this machine' };
  for (const { name, engineRoot } of hosts.filter(({ engineSwarm }) => engineSwarm.ControlAvailable))
    for (const DOCKER_AUTH_CONFIG of filesIn(
      await fleet.host(name).run(takeoverCommand('logins', engineRoot)),
      'login',
    ))
      yield { header: headerIn({ DOCKER_AUTH_CONFIG, DOCKER_CONFIG: '/dev/null' }), origin: name };
}

async function accessTo(
  image: string,
  engine: ApiClient,
  logins: ReturnType<typeof loginsFor>,
): Promise<ImageAccess> {
  const ask = (headers: Record<string, string>) =>
    engine
      .getWithin(registryTimeoutMs, `/distribution/${image}/json`, headers)
      .then(() => undefined, messageOf);
  let refusal = await ask({});
  if (refusal === undefined) return {};
  for await (const { header, origin } of logins) {
    if (!header) continue;
    refusal = await ask({ 'X-Registry-Auth': header });
    if (refusal === undefined) return { login: { header, origin } };
  }
  return { refusal: refusal.replace(/\s+/g, ' ').trim() };
}

/** Also removes what a killed run has left. */
export async function removeReader(
  fleet: Fleet,
  hosts: readonly EngineHost[],
  engine: ApiClient,
): Promise<void> {
  await engine.delete(`/services/${reader}`).catch(ignoring('not-found'));
  // The engine refuses while the container is stopping. The image is empty, so it may stay.
  for (const { name } of hosts)
    await fleet
      .host(name)
      .engine.delete(`/images/${reader}`, { force: 'true' })
      .catch(() => {});
}

/**
 * Returns the secrets by ID, in base64. A temporary service mounts them on `host`. Its image is empty and it runs the host's Perl, so it needs no
 * registry. The task ends by itself if this process is killed.
 */
export async function readSecrets(
  fleet: Fleet,
  host: EngineHost,
  node: ListedNode,
  engine: ApiClient,
  secrets: SourceSwarm['secrets'],
): Promise<Map<string, string>> {
  const remote = fleet.host(host.name);
  await (
    await remote.engine.open('POST', '/images/create', { fromSrc: '-', repo: reader }, emptyArchive)
  ).toArray();
  const { ID } = await engine.post<{ ID: string }>('/services/create', {
    Name: reader,
    TaskTemplate: {
      ContainerSpec: {
        Image: reader,
        Command: ['/usr/bin/perl', '-e', `$SIG{TERM} = sub { exit }; sleep ${readerTimeoutMs / 1000}`],
        Mounts: host.systemFolders.map((path) => ({
          Type: 'bind',
          Source: path,
          Target: path,
          ReadOnly: true,
        })),
        Secrets: secrets.map(({ ID, Spec }) => ({
          SecretID: ID,
          SecretName: Spec.Name,
          File: { Name: ID, UID: '0', GID: '0', Mode: 0o400 },
        })),
      },
      Placement: { Constraints: [`node.id==${node.ID}`] },
      RestartPolicy: { Condition: 'none' },
      LogDriver: { Name: 'none' },
    },
  });
  let pid = 0;
  await fleet.until(remote, readerTimeoutMs, async () => {
    const [task] = await engine.get<SourceSwarm['tasks']>('/tasks', {
      filters: JSON.stringify({ service: [ID] }),
    });
    pid = (task?.Status.State === 'running' && task.Status.ContainerStatus?.PID) || 0;
    return pid
      ? undefined
      : `the service ${reader} is ${task?.Status.State ?? 'new'} ${task?.Status.Err ?? ''}`;
  });
  const output = await remote.run(takeoverCommand('secrets', host.engineRoot, String(pid)));
  return new Map(
    secrets.map(({ ID, Spec }) => {
      const [value] = valuesIn(output, ID);
      // A Swarm has no empty secrets.
      if (!value)
        throw new ShoalError(
          'unavailable',
          `secret ${Spec.Name} can’t be read: give it with --secret ${Spec.Name}=FILE`,
        );
      return [ID, value];
    }),
  );
}
