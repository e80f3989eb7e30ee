/** Tests loading a dump, with directories as volumes. The container's commands run on this machine, in the staging volume. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Duplex, PassThrough } from 'node:stream';
import { containerOf } from '../../../agent/engine/container-spec.ts';
import { loadHandlers } from '../../../agent/volumes/backup/load.ts';
import type {
  IsolatedContainers,
  TaskAssignment,
  VolumeContext,
} from '../../../agent/volumes/handler-types.ts';
import { LocalVolumes } from '../../../agent/volumes/local-volumes.ts';
import { realClock } from '../../../cli/runtime.ts';
import type { ExecCommand } from '../../../proto/engine/exec-command.ts';
import { quotedOutput } from '../../../proto/syntax/program-output.ts';
import { stagingLabel } from '../../../proto/volumes/copy-names.ts';
import { DirectoryEngine } from './transfer/directory-engine.ts';

describe('loading a dump', () => {
  let volumes: DirectoryEngine;
  let lastProgress = '';
  let started: TaskAssignment | undefined;
  let server: object;
  /** The results of the next probes. All later probes pass. */
  let probes: number[];
  let events: string[];
  let onProbe: (() => void) | undefined;

  function load(command: string, names = ['data'], mounts: object[] = []) {
    const execs: { command: readonly string[]; stdin: boolean; exitCode?: number }[] = [];
    const engine = {
      ...volumes.engine,
      inspect: async () => server,
      stop: async () => void events.push('stop'),
      async *logs() {
        yield { data: Buffer.from('FATAL: no password is set\n') };
      },
      execs: {
        create: async (_container: string, request: ExecCommand) => String(execs.push({ ...request }) - 1),
        inspect: async (id: number) => ({
          isRunning: execs[id]!.exitCode === undefined,
          exitCode: execs[id]!.exitCode,
        }),
        async start(id: number) {
          const exec = execs[id]!;
          const readable = new PassThrough();
          events.push(exec.stdin ? 'load' : exec.command[0] === 'healthy' ? 'health' : 'port');
          if (!exec.stdin) {
            onProbe?.();
            exec.exitCode = probes.shift() ?? 0;
            return readable.end();
          }
          const child = spawn('sh', exec.command.slice(1), {
            cwd: volumes.path('new-data'),
            stdio: ['pipe', 'ignore', 'ignore'],
          });
          void once(child, 'exit').then(([status]) => {
            exec.exitCode = status;
            readable.end();
          });
          // @ts-expect-error Node accepts a pair of its own streams, which @types/node omits.
          return Duplex.from({ readable, writable: child.stdin });
        },
      },
    };
    const isolated: IsolatedContainers = {
      removeContainers: async () => {},
      run(assignment, _signal, work) {
        started = assignment;
        return work('server');
      },
    };
    const clock = Object.assign(Object.create(realClock), {
      after: (ms: number, work: () => void) => realClock.after(ms / 100, work),
    });
    const context = {
      engine,
      isolated,
      clock,
      volumes: new LocalVolumes(volumes.engine),
    } as unknown as VolumeContext;
    const request = {
      assignment: JSON.stringify({
        task: { id: 'task', spec: { container: { mounts } } },
        secrets: [],
        configs: [],
      }),
      command,
      dump: 'download',
      volumes: names.map((name) => ({ name, staging: `new-${name}`, targets: [`/${name}`] })),
    };
    return loadHandlers(context)['load-dump'](request, {
      signal: new AbortController().signal,
      progress({ text }) {
        lastProgress = text;
      },
    });
  }

  beforeEach(async () => {
    volumes = new DirectoryEngine(mkdtempSync(join(tmpdir(), 'shoal-load-')));
    for (const name of ['download', 'new-data', 'new-uploads'])
      await volumes.create(name, { [stagingLabel]: 'data' });
    for (const name of ['data', 'uploads']) await volumes.create(name);
    writeFileSync(volumes.path('download', 'dump'), 'rows');
    server = {
      phase: 'running',
      exposesPorts: true,
      healthCheck: { command: ['healthy'], timeoutMs: 60_000 },
    };
    [started, probes, events, onProbe] = [undefined, [], [], undefined];
  });
  afterEach(() => rmSync(volumes.root, { recursive: true }));

  it('starts with an empty volume when an earlier attempt has loaded part of the dump', async () => {
    writeFileSync(volumes.path('new-data', 'table'), 'ro');
    await load('cat >>table');
    assert.equal(readFileSync(volumes.path('new-data', 'table'), 'utf8'), 'rows');
    assert.match(lastProgress, /the dump is loaded/);
  });

  it('waits for the server’s port when a temporary server already passes the health check', async () => {
    probes = [0, 1, 1];
    await load('cat >table');
    assert.equal(events.join(' '), 'health port health health port health port load stop');
  });

  it('lets the server write only to the staging volumes', async () => {
    const volume = (source: string) => ({ type: 'VOLUME', source, target: `/${source}` });
    await load(
      'cat >table',
      ['data'],
      [
        volume('data'),
        volume('uploads'),
        volume('elsewhere'),
        { type: 'BIND', source: '/srv' },
        { type: 'TMPFS' },
      ],
    );
    assert.deepEqual(
      containerOf(started!.task).mounts?.map(
        ({ source = '', readonly }) => `${source}${readonly ? ':ro' : ''}`,
      ),
      ['new-data', 'uploads:ro', '', '/srv:ro', ''],
    );
  });

  it('fails when the command fails, or exits before it has read the whole dump', async () => {
    await assert.rejects(load('cat >table; exit 3'), /load command exited with status 3/);
    writeFileSync(volumes.path('download', 'dump'), Buffer.alloc(2 ** 24));
    await assert.rejects(load('head -c 1 >table'), /ended before it had read the whole dump/);
  });

  it('reports the log of a server that exits', async () => {
    server = { phase: 'exited', exitCode: 1 };
    await assert.rejects(load('cat'), {
      message: `the server exited with status 1${quotedOutput('FATAL: no password is set')}`,
    });
  });

  it('fails when a volume would lose files that are not in the dump', async () => {
    await load('cat >table', ['data', 'uploads']);
    writeFileSync(volumes.path('uploads', 'photo'), '');
    await assert.rejects(load('cat >table', ['data', 'uploads']), /wrote nothing to volume uploads/);
    // A server may put files there when it starts.
    onProbe = () => writeFileSync(volumes.path('new-uploads', '.htaccess'), '');
    await assert.rejects(load('cat >table', ['data', 'uploads']), /wrote nothing to volume uploads/);
  });

  it('does not follow a symlink in place of the dump file', async () => {
    writeFileSync(join(volumes.root, 'other'), 'other');
    rmSync(volumes.path('download', 'dump'));
    symlinkSync(join(volumes.root, 'other'), volumes.path('download', 'dump'));
    await assert.rejects(load('cat >table'), /snapshot has no file "dump"/);
  });
});
