/** shoal context: names clusters on this machine, and selects the one that commands use. */
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Command } from 'commander';
import { unpackTar } from 'modern-tar';
import { replaceFile } from '../../proto/runtime/durable-file.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { plainShoal } from '../../proto/syntax/recommended-commands.ts';
import { clusterIdOf } from '../client/cluster-checks.ts';
import { forEach, listCommand, removeCommand } from '../client/command-context.ts';
import {
  type Certificates,
  type ClusterContext,
  certificateFiles,
  currentContext,
  findContext,
  listContexts,
  type Meta,
  nameRefusal,
  removeContext,
  saveContext,
  useContext,
  useLocalDaemon,
} from '../client/contexts.ts';
import { readCertificate } from '../client/hosts.ts';
import { clientFor, defaultCertPath } from '../client/target.ts';
import { type Column, type ListOptions, print, printList, printNote } from '../output/output.ts';

export function addContextCommands(program: Command): void {
  const context = program.command('context').description('name clusters, and select one');
  context
    .command('create')
    .description('name a cluster, or change the managers of its context')
    .argument('<name>')
    .argument('<manager...>', 'ssh://USER@HOST, tcp://HOST:PORT or unix:///PATH')
    .action((name: string, managers: string[]) => {
      const own = process.env.SHOAL_CERT_PATH ? undefined : findContext(name)?.certPath;
      return create(name, managers, own ?? defaultCertPath());
    });
  context
    .command('import')
    .description(`create or renew a context from a file of "${plainShoal} user create"`)
    .argument('<name>')
    .argument('<file>')
    .argument('[manager...]', 'further managers, as tcp://HOST:PORT')
    .action(importContext);
  listCommand(context, 'list contexts', { quiet: 'names' }).action((flags: ListOptions) => {
    const selected = program.opts().context ?? (process.env.SHOAL_CONTEXT || currentContext()?.name);
    printList(listContexts(), columns(selected), ({ name }) => name, flags);
  });
  context
    .command('use')
    .description('select the cluster for later commands')
    .argument('<context>', 'a context, or default for the daemon on this machine')
    .action(async (name: string) => {
      await (name === 'default' ? useLocalDaemon() : useContext(name, { isSelected: true }));
      print(name);
      const named = process.env.SHOAL_CONTEXT || process.env.SHOAL_HOST;
      if (named && named !== name)
        printNote(
          `Warning: SHOAL_HOST and SHOAL_CONTEXT come first, so commands without --context still go to ${named}`,
        );
    });
  removeCommand(context, 'remove contexts from this machine; their clusters keep running')
    .argument('<context...>')
    .action((names: string[]) => forEach(names, (name) => removeContext(name).then(() => print(name))));
}

/** Asks each manager for its cluster. Managers that don't answer are saved too, because they are checked at each use. */
async function create(name: string, urls: readonly string[], certPath: string): Promise<void> {
  const refusal = nameRefusal(name, findContext(name)?.clusterId);
  if (refusal) throw new ShoalError('failed-precondition', refusal);
  const managers = [...new Set(urls)];
  const clients = managers.map((url) => [url, clientFor(url, certPath)] as const);
  const certificates = managers.some((url) => url.startsWith('tcp://'))
    ? certificatesIn(certPath)
    : undefined;
  const urlOfCluster = new Map<string, string>();
  for (const [url, client] of clients) {
    await clusterIdOf(client).then(
      (id) => urlOfCluster.set(id, url),
      (error) => printNote(`Warning: ${url} was not checked: ${messageOf(error)}`),
    );
  }
  const [clusterId, other] = urlOfCluster.keys();
  if (clusterId === undefined || other !== undefined) {
    const fault = other
      ? `${[...urlOfCluster.values()].join(' and ')} belong to different clusters`
      : 'no host has answered as a manager';
    throw new ShoalError('failed-precondition', `context ${name} was not saved: ${fault}`);
  }
  const dropped = findContext(name)?.managers.filter((url) => !managers.includes(url)) ?? [];
  await saveContext({ name, clusterId, managers }, certificates);
  print(name);
  if (dropped.length > 0) printNote(`Note: context ${name} no longer has ${dropped.join(', ')}.`);
  if (currentContext()?.name !== name) printNote(`To select it, run "shoal context use ${name}".`);
}

function certificatesIn(folder: string): Certificates {
  return Object.fromEntries<Uint8Array>(
    certificateFiles.map((file) => [file, readCertificate(folder, file, '')]),
  ) as Certificates;
}

/** The certificates stay in a temporary directory until a manager has accepted them, so that a wrong file replaces nothing. */
async function importContext(name: string, file: string, further: readonly string[]): Promise<void> {
  // The user's rights would otherwise depend on which manager answers.
  const unlimited = findContext(name)?.managers.find((url) => !url.startsWith('tcp://'));
  if (unlimited)
    throw new ShoalError(
      'failed-precondition',
      `context ${name} connects to ${unlimited} with all rights: choose another name for this user`,
    );
  const folder = await mkdtemp(join(tmpdir(), 'shoal-context-'));
  try {
    const endpoint = await unpack(file, folder).catch((error) => {
      throw new ShoalError(
        'invalid-argument',
        `can't import ${file}: ${messageOf(error)}. Use a file that "${plainShoal} user create" or "${plainShoal} user renew" wrote`,
      );
    });
    const kept = further.length > 0 ? further : (findContext(name)?.managers ?? []);
    await create(name, [endpoint, ...kept], folder);
  } finally {
    await rm(folder, { recursive: true });
  }
}

/** Writes the archive's certificates to `folder`, and returns its endpoint. */
async function unpack(archive: string, folder: string): Promise<string> {
  const entries = await unpackTar(await readFile(archive));
  const contentOf = (name: string) => {
    const content = entries.find(({ header }) => header.name === name)?.data;
    if (!content) throw new Error(`it has no ${name}`);
    return content;
  };
  for (const name of certificateFiles) await replaceFile(join(folder, name), contentOf(`tls/docker/${name}`));
  const { Endpoints }: Meta = JSON.parse(Buffer.from(contentOf('meta.json')).toString());
  if (!Endpoints?.docker?.Host?.startsWith('tcp://')) throw new Error('it names no tcp:// endpoint');
  return Endpoints.docker.Host;
}

function columns(current: string | undefined): Column<ClusterContext>[] {
  return [
    { heading: 'NAME', field: 'Name', value: ({ name }) => name },
    {
      heading: 'CURRENT',
      field: 'Current',
      value: ({ name }) => (name === current ? '*' : ''),
      raw: ({ name }) => name === current,
    },
    { heading: 'CLUSTER ID', field: 'ClusterID', value: ({ clusterId }) => clusterId },
    { heading: 'MANAGERS', field: 'Managers', value: ({ managers }) => managers.join(',') },
  ];
}
