/** shoal compose cp: copies files between this machine and a service's containers. The docker CLI reads and writes the archives. */
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import type { Command } from 'commander';
import type { ApiClient } from '../../client/api-client.ts';
import type { Context } from '../../client/command-context.ts';
import { copyFiles } from '../../client/local-docker.ts';
import { UsageError } from '../../usage-error.ts';
import { fetchReplicas, notRunning, parseIndex } from './stack-state.ts';

interface CopyFlags {
  readonly archive?: boolean;
  readonly followLink?: boolean;
  readonly index?: number;
}

export function addCp(compose: Command, context: Context): void {
  compose
    .command('cp')
    .description("copy files between this machine and a service's containers")
    .argument('<source>', 'SERVICE:PATH, a local path, or - for a tar archive on standard input')
    .argument('<destination>', 'a local path, - for a tar archive on standard output, or SERVICE:PATH')
    .option('-a, --archive', 'copy the owners of the files too')
    .option('-L, --follow-link', 'follow a symbolic link in the source path')
    .option(
      '--index <number>',
      'number of the replica (default: from the first, or to all running replicas)',
      parseIndex,
    )
    .action(async (source: string, destination: string, flags: CopyFlags) => {
      const [from, to] = [source, destination].map((text) => /^([\w-][\w.-]*):(.*)$/s.exec(text));
      if (!from === !to) throw new UsageError('write exactly one of the two paths as SERVICE:PATH');
      const [, name = '', path] = (from ?? to)!;
      const { service, replicas } = await fetchReplicas(context, compose.opts(), name, flags.index);
      const running = replicas.filter(({ state }) => state === 'running');
      const chosen = from
        ? [...running, ...replicas.filter(({ state }) => state === 'exited')].slice(0, 1)
        : running;
      if (chosen.length === 0) throw notRunning(service);
      if (source === '-' && chosen.length > 1)
        throw new UsageError('standard input can go to only one replica: add --index');
      const options = [
        ...(flags.archive ? ['--archive'] : []),
        ...(flags.followLink ? ['--follow-link'] : []),
        '--',
      ];
      await withLocalSocket(context.client(), async (socket) => {
        for (const { task } of chosen) {
          const remote = `${task.ID}:${path}`;
          process.exitCode ||= await copyFiles(socket, [
            ...options,
            ...(from ? [remote, destination] : [source, remote]),
          ]);
        }
      });
    });
}

/** Offers the client's connection on a socket in a private directory, so that the docker CLI needs no settings and no second login. */
async function withLocalSocket(client: ApiClient, use: (socket: string) => Promise<void>): Promise<void> {
  const directory = await mkdtemp(join(tmpdir(), 'shoal-cp-'));
  const server = createServer({ requestTimeout: 0 }, async (request, response) => {
    const {
      method,
      url: path,
      headers: { host: _, connection: __, ...headers },
    } = request;
    const fail = ({ message }: Error) =>
      void (response.headersSent ? response.destroy() : response.writeHead(502).end(message));
    const forwarded = await client
      .forward(
        { method, path, headers },
        (answer) => pipeline(answer, response.writeHead(answer.statusCode ?? 502, answer.headers), () => {}),
        fail,
      )
      .catch(fail);
    if (!forwarded) return;
    response.once('close', () => response.writableFinished || forwarded.destroy());
    request.pipe(forwarded);
  });
  try {
    await once(server.listen(join(directory, 'api')), 'listening');
    await use(join(directory, 'api'));
  } finally {
    server.close();
    await rm(directory, { recursive: true });
  }
}
