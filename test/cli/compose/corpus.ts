/**
 * Plans each public project of the corpus as `shoal compose up --build --dry-run` does, and counts the refusals by cause. It
 * takes some minutes, so translation.test.ts runs it only on request:
 *
 * `SHOAL_COMPOSE_CORPUS=1 npx mocha --exit dist/test/cli/compose/translation.test.js`
 *
 * A project is a directory with a file that Compose finds by itself. No file is edited. Placeholders are created for what a user
 * would supply: missing files, and external networks, volumes, secrets and configs.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, extname, join } from 'node:path';
import { ClusterClient } from '../../../cli/client/cluster-client.ts';
import { prepareStack } from '../../../cli/commands/compose/preparation.ts';
import { stackPath } from '../../../cli/commands/stack/deploy.ts';
import { clusterName, type Project } from '../../../cli/compose/project/project.ts';
import { realClock } from '../../../cli/runtime.ts';
import { deployBody } from '../../../proto/api/stacks.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { corpus, whyNoCorpus } from '../../corpus.ts';
import { TestDaemon } from '../clusters/daemon.ts';
import { composeFolder, composeProgram } from './plugin.ts';

/** Creates the project's missing files below `root`. Returns false when a missing file is outside of `root`. */
function supplyFiles(project: Project, root: string): boolean {
  const data = [project.secrets, project.configs].flatMap((section) => Object.values(section ?? {}));
  const files = data.flatMap(({ file }) => (typeof file === 'string' ? [file] : []));
  if (files.some((path) => !path.startsWith(`${root}/`))) return false;
  const mounted = Object.values(project.services)
    .flatMap(({ volumes = [] }) => volumes)
    .flatMap(({ type, source = '' }) => (type === 'bind' && source.startsWith(`${root}/`) ? [source] : []))
    .filter((path) => /^\.(?!d$)[a-z]+$/.test(extname(path)));
  for (const path of [...files, ...mounted].filter((one) => !existsSync(one))) {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, 'made up\n');
  }
  return true;
}

/** Creates placeholders for the project's external objects, and returns the API paths for removing them. */
async function supplyExternals(client: ClusterClient, project: Project): Promise<string[]> {
  const paths: string[] = [];
  for (const kind of ['networks', 'secrets', 'configs', 'volumes'] as const) {
    const external = Object.values(project[kind] ?? {}).filter((one) => one.external);
    for (const name of new Set(external.map((one) => one.name ?? ''))) {
      if (kind === 'volumes') {
        await client.post(`/swarm/volumes/${name}/assign`, { Node: 'node-1', Empty: true });
        paths.push(`/swarm/volumes/${name}`);
      } else if (!['host', 'bridge'].includes(name)) {
        const body =
          kind === 'networks' ? { Name: clusterName(name), Driver: 'overlay' } : { Name: name, Data: 'eA==' };
        await client.post(`/${kind}/create`, body);
        paths.push(`/${kind}/${body.Name}`);
      }
    }
  }
  return paths;
}

/** Does the same as `shoal compose up --build --dry-run`, but in this process, which takes half the time. */
async function refusalOf(
  client: ClusterClient,
  cwd: string,
  env: NodeJS.ProcessEnv,
): Promise<string | undefined> {
  const own = { cwd: process.cwd(), env: { ...process.env } };
  process.chdir(cwd);
  replaceEnvironment({ ...env, PATH: composeFolder });
  try {
    const flags = { recreate: true, deps: true, pull: 'policy', build: true, dryRun: true } as const;
    const { before, compiled } = await prepareStack(
      { client: () => client, clock: realClock },
      {},
      [],
      flags,
    );
    await client.post(`${stackPath(before.name)}/plan`, deployBody(compiled, false));
    return undefined;
  } catch (error) {
    if (!isShoalError(error)) throw error;
    return error.message;
  } finally {
    process.chdir(own.cwd);
    replaceEnvironment(own.env);
  }
}

function replaceEnvironment(env: NodeJS.ProcessEnv): void {
  for (const name of Object.keys(process.env)) delete process.env[name];
  Object.assign(process.env, env);
}

/** Removes project-specific names from one line of a refusal, so that refusals can be counted by cause. */
function causeOf(line: string): string {
  return line
    .replace(/^services\.\S+\.(\w+): /, '$1: ')
    .replace(/^(services|networks|secrets|configs)\.\S+: /, '$1: ')
    .replace(/\S*\/\S*|"[^"]*"/g, '…')
    .slice(0, 100);
}

async function planAll(root: string, daemon: TestDaemon): Promise<number> {
  await daemon.out('swarm', 'init');
  await daemon.out('swarm', 'update', '--allow-privileges', 'all');
  const client = new ClusterClient({ hosts: [`unix://${daemon.socket}`], origin: '' }, () => {});
  const files = readdirSync(root, { recursive: true, encoding: 'utf8' }).filter((path) =>
    /^(docker-)?compose\.ya?ml$/.test(basename(path)),
  );
  const count = { unread: 0, unsupplied: 0, planned: 0, builds: 0, refused: 0 };
  const causes = new Map<string, number>();
  for (const folder of new Set(files.map(dirname).sort())) {
    const cwd = join(root, folder);
    const env = { HOME: join(root, 'home'), PWD: cwd };
    const config = spawnSync(composeProgram, ['config', '--format', 'json'], { cwd, env, encoding: 'utf8' });
    const project = config.status === 0 ? (JSON.parse(config.stdout) as Project) : undefined;
    if (!project || !supplyFiles(project, root)) {
      count[project ? 'unsupplied' : 'unread'] += 1;
      continue;
    }
    const created = await supplyExternals(client, project);
    const refusal = await refusalOf(client, cwd, env);
    for (const path of created) await client.delete(path);
    // Skips missing host paths: Compose fails on them too, and a simulated node has no disk to create them on.
    if (refusal?.split('\n').every((line) => line.includes('does not exist on any node that can run'))) {
      count.unsupplied += 1;
      continue;
    }
    count[refusal === undefined ? 'planned' : 'refused'] += 1;
    if (refusal === undefined) {
      if (Object.values(project.services).some(({ build }) => build)) count.builds += 1;
      continue;
    }
    console.log(`${folder}\n${refusal.replace(/^/gm, '    ')}`);
    const cause = causeOf(refusal.split('\n')[0]!);
    causes.set(cause, (causes.get(cause) ?? 0) + 1);
  }
  const share = count.planned / (count.planned + count.refused);
  console.log(
    `\nLeft out: ${count.unread} that Compose rejects, ${count.unsupplied} that need files outside of the project.`,
  );
  console.log(
    `Planned: ${count.planned} (${(share * 100).toFixed(1)} %), of which ${count.builds} have a build. Refused: ${count.refused}`,
  );
  for (const [cause, times] of [...causes].sort(([, a], [, b]) => b - a))
    console.log(`${String(times).padStart(4)}  ${cause}`);
  return share;
}

/** Prints the refusals. Returns the fraction of projects that could be planned. */
export async function planCorpus(): Promise<number> {
  if (corpus === undefined) throw new Error(whyNoCorpus);
  const root = mkdtempSync(join(tmpdir(), 'shoal-corpus-'));
  const daemon = await TestDaemon.start('node-1');
  try {
    execFileSync('tar', ['-xf', join(corpus, 'public-compose.tar.xz'), '-C', root]);
    return await planAll(root, daemon);
  } finally {
    await daemon.destroy();
    rmSync(root, { recursive: true, force: true });
  }
}
