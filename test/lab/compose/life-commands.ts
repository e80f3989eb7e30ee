/** The output, messages and exit codes of the commands that users run on a project that has started. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: these are variables of compose files
import { linesOf, type Project, type Scenario } from './life-project.ts';

const stops: Scenario = {
  services: { db: { restart: 'always' }, web: {} },
  observations: [
    [
      '`ls` of a partly stopped project',
      (p) => p.call('stop web').then(() => p.sorted('ls -a', /(?<=^stops +)\S+( \S+\))?/gm)),
      'exited(1), running(1)',
    ],
    [
      '`ls` leaves out a stopped project',
      (p) => p.call('stop').then(() => p.sorted('ls -q', /^stops$/gm)),
      '',
    ],
    ['`ls -a` of a stopped project', (p) => p.sorted('ls -a', /(?<=^stops +)\S+/gm), 'exited(2)'],
    ['`stop` of an unknown service', (p) => p.message('stop nobody', /nobody/), 'exit 1, nobody'],
    ['`stop --timeout`', (p) => p.message('stop -t 30 web'), 'ok'],
  ],
};

const signals: Scenario = {
  services: {
    app: { restart: 'always' },
    polite: { stop_signal: 'SIGINT' },
    deaf: { stop_signal: 'SIGWINCH', stop_grace_period: '1s' },
    follower: { depends_on: { polite: { condition: 'service_started', restart: true } } },
  },
  observations: [
    [
      '`kill -s` delivers a signal, and the container keeps running',
      async (p) => {
        await p.call('kill -s HUP app');
        await p.hasNoted('reload app');
        return p.states('app');
      },
      'app running',
    ],
    ['`kill` with an unknown signal', (p) => p.message('kill -s NOPE app', /NOPE/), 'exit 1, NOPE'],
    [
      '`kill` overrides the restart policy',
      (p) => p.call('kill app').then(() => p.reaches('app', /exited/)),
      'app exited 137',
    ],
    ['`kill` of a stopped service', (p) => p.message('kill app'), 'ok'],
    ['`up` starts a killed service', (p) => p.effects('up -d'), 'start app'],
    [
      '`restart` follows `depends_on` with `restart: true`',
      (p) => p.effects('restart polite'),
      'interrupt polite, start follower, start polite, stop follower',
    ],
    [
      '`up` follows `depends_on` with `restart: true`',
      (p) => p.change({ polite: { labels: { a: 'b' } } }).effects('up -d'),
      'interrupt polite, start follower, start polite, stop follower',
    ],
    [
      '`stop` sends `stop_signal`, and leaves dependents running',
      (p) => p.effects('stop polite'),
      'interrupt polite',
    ],
    [
      '`stop` kills after `stop_grace_period`',
      (p) => p.call('stop deaf').then(() => p.states('deaf')),
      'deaf exited 137',
    ],
  ],
};

const firstLine = async (p: Project, line: string) => linesOf((await p.call(line)).stdout)[0] ?? '';
const headings = (line: string) => async (p: Project) =>
  (await firstLine(p, line)).trim().split(/ {2,}/).join(', ');

const reports: Scenario = {
  services: {
    web: { scale: 2 },
    db: { ports: ['8080:80'], environment: { WORD: '${UNSET}' } },
    tool: { profiles: ['tools'] },
  },
  observations: [
    ['the columns of `ps`', headings('ps'), 'NAME, IMAGE, COMMAND, SERVICE, CREATED, STATUS, PORTS'],
    [
      'the names in `ps`',
      (p) => p.sorted('ps --format {{.Name}}'),
      'reports-db-1, reports-web-1, reports-web-2',
    ],
    ['the status in `ps`', (p) => p.sorted('ps --format {{.Status}} db', /^\w+/g), 'Up'],
    [
      'the ports in `ps`',
      (p) => p.sorted('ps --format {{.Ports}} db', /(?<!\]|:):8080->80\/tcp/g),
      ':8080->80/tcp',
    ],
    [
      '`ps -q` prints an id for each replica',
      async (p) => `${linesOf((await p.call('ps -q web')).stdout).length}`,
      '2',
    ],
    ['`ps --services`', (p) => p.sorted('ps --services'), 'db, web'],
    ['`ps --status`', (p) => p.output('ps -q --status exited'), ''],
    [
      '`ps --format json`',
      async (p) => {
        const { Project, Service, State, Health, ExitCode, Image } = JSON.parse(
          await firstLine(p, 'ps --format json db'),
        );
        return JSON.stringify([Project, Service, State, Health, ExitCode, Image]);
      },
      '["reports","db","running","",0,"busybox:lab"]',
    ],
    ['`ps` of an unknown service', (p) => p.message('ps nobody', /nobody/), 'exit 1, nobody'],
    ['`ps` of a service that was never started', (p) => p.output('ps -q tool'), ''],
    [
      '`logs` prints both streams on standard output',
      (p) => p.sorted('logs --no-log-prefix db'),
      'error of db, out of db',
    ],
    ['`logs --index`', (p) => p.sorted('logs --index 2 web', /.*out.*/g), 'web-2  | out of web'],
    [
      '`logs --tail` counts for each replica',
      (p) => p.sorted('logs --tail 1 web', /^web-\d/gm),
      'web-1, web-2',
    ],
    [
      '`logs --timestamps`',
      async (p) => (await p.sorted('logs -t db', /.*out.*/g)).replace(/\d{4}-\S+\.\d{9}Z/, 'TIME'),
      'db-1  | TIME out of db',
    ],
    ['`logs --since`', (p) => p.output('logs --since 2099-01-01T00:00:00Z'), ''],
    ['`logs` of an unknown service', (p) => p.message('logs nobody', /nobody/), 'exit 1, nobody'],
    ['the columns of `top`', headings('top db'), 'SERVICE, #, UID, PID, PPID, C, STIME, TTY, TIME, CMD'],
    [
      '`top` lists each replica',
      async (p) => (await p.sorted('top web', /^web +\d(?=.*\d +sleep 1000000 *$)/gm)).replace(/ +/g, ' '),
      'web 1, web 2',
    ],
    ['the columns of `ls`', headings('ls'), 'NAME, STATUS, CONFIG FILES'],
    ['`ls` counts the containers', (p) => p.sorted('ls', /(?<=^reports +)\S+/gm), 'running(3)'],
    [
      '`ls --format json` prints an array',
      async (p) => (await firstLine(p, 'ls --format json')).slice(0, 9),
      '[{"Name":',
    ],
    [
      '`config --services` with a profile',
      (p) => p.sorted('--profile tools config --services'),
      'db, tool, web',
    ],
    ['`config` warns of a variable without a value', (p) => p.message('config -q', /UNSET/), 'UNSET'],
    [
      '`config` of a missing file',
      (p) => p.message('-f missing.yaml config', /missing.yaml/),
      'exit 1, missing.yaml',
    ],
  ],
};

const access: Scenario = {
  services: { app: { scale: 2, environment: { WORD: 'one' }, working_dir: '/data' } },
  files: { 'note.txt': 'note\n', 'tree/deep/leaf': 'leaf\n' },
  observations: [
    [
      "`exec` has the service's environment and directory",
      (p) => p.inside('app', 'echo $WORD $PWD'),
      'one /data',
    ],
    ['`exec` returns the exit code', (p) => p.inside('app', 'exit 7'), 'exit 7'],
    ['`exec` keeps standard error apart', (p) => p.inside('app', 'echo out; echo error >&2'), 'out'],
    ['`exec` passes on its input', (p) => p.output('exec -T app cat', { input: 'a\nb\n' }), 'a, b'],
    ['`exec` without a terminal needs no -T', (p) => p.output('exec app echo here'), 'here'],
    [
      '`exec -e -u -w`',
      (p) =>
        p.output("exec -e A=1 -e B -u 5 -w /tmp app sh -c 'echo $A $B $PWD; id -u'", { env: { B: '2' } }),
      '1 2 /tmp, 5',
    ],
    ['`exec` of a program that does not exist', (p) => p.message('exec app /missing'), 'exit 127'],
    ['`exec` in a replica that does not exist', (p) => p.message('exec --index 3 app true'), 'exit 1'],
    ['`exec` in an unknown service', (p) => p.message('exec nobody true', /nobody/), 'exit 1, nobody'],
    [
      '`cp` copies to every replica',
      (p) => p.call('cp note.txt app:/tmp').then(() => p.inside('--index 2 app', 'cat /tmp/note.txt')),
      'note',
    ],
    [
      '`cp --index` copies a directory to one replica',
      (p) => p.call('cp --index 2 tree app:/tmp').then(() => p.inside('--index 1 app', 'ls /tmp')),
      'note.txt',
    ],
    [
      '`cp` copies a directory out',
      (p) => p.call('cp --index 2 app:/tmp/tree copy').then(() => p.read('copy/deep/leaf')),
      'leaf',
    ],
    [
      '`cp` writes an archive to standard output',
      (p) => p.sorted('cp app:/tmp/note.txt -', /note\.txt|ustar/g),
      'note.txt, ustar',
    ],
    [
      '`cp` of a missing file in the container',
      (p) => p.message('cp app:/missing .', /\/missing/),
      'exit 1, /missing',
    ],
    ['`cp` of a missing local file', (p) => p.message('cp missing app:/tmp', /missing/), 'exit 1, missing'],
    ['`cp` without a service', (p) => p.message('cp note.txt other.txt'), 'exit 1'],
    [
      '`cp` out of a stopped container',
      (p) =>
        p
          .call('stop')
          .then(() => p.call('cp app:/tmp/note.txt back'))
          .then(() => p.read('back')),
      'note',
    ],
    ['`cp` into a stopped container', (p) => p.message('cp note.txt app:/'), 'ok'],
  ],
};

const oneOffs: Scenario = {
  services: {
    db: {},
    app: {
      depends_on: ['db'],
      environment: { WORD: 'one' },
      ports: ['8081:80'],
      volumes: ['data:/data', '/cache'],
    },
  },
  observations: [
    [
      "`run` has the service's environment, named volumes and network, but not its anonymous volumes",
      (p) =>
        p
          .inside('app', 'touch /cache/a')
          .then(() =>
            p.output("run --rm app sh -c 'echo $WORD; ls /data; ls /cache; ping -c 1 db >/dev/null'"),
          ),
      'one, journal',
    ],
    [
      '`run` returns the exit code, and keeps standard error apart',
      (p) => p.output("run --rm app sh -c 'echo out; echo error >&2; exit 9'"),
      'exit 9, out',
    ],
    ['`run` passes on its input', (p) => p.output('run --rm -T app cat', { input: 'a\nb\n' }), 'a, b'],
    [
      '`run -e -u -w --entrypoint`',
      (p) => p.output("run --rm -e WORD=two -u 5 -w /tmp --entrypoint sh app -c 'echo $WORD $PWD; id -u'"),
      'two /tmp, 5',
    ],
    [
      '`run` of a program that does not exist',
      (p) => p.message('run --rm app /missing', /\/missing/),
      'exit 1, /missing',
    ],
    ['`run` of an unknown service', (p) => p.message('run --rm nobody true', /nobody/), 'exit 1, nobody'],
    [
      '`run` without --rm',
      (p) =>
        p
          .call('stop')
          .then(() => p.call('run app true'))
          .then(() => p.states('app')),
      'app exited 0, app exited 0',
    ],
    ['`run -d`', (p) => p.message('run -d --rm app true'), 'ok'],
  ],
};

const places: Scenario = {
  services: {
    app: {
      environment: { WORD: '${WORD}' },
      env_file: 'app.env',
      volumes: ['data:/data', './app.conf:/app.conf:ro'],
    },
  },
  files: {
    '.env': 'WORD=one\n',
    'app.env': 'MORE=1\n',
    'app.conf': 'conf\n',
    'sub/deep/empty': '',
    'other.env': 'WORD=other\n',
  },
  observations: [
    ['`ps` in a subdirectory', (p) => p.output('ps --services', { cwd: 'sub/deep' }), 'app'],
    ['`up` in a subdirectory', (p) => p.effects('up -d', { cwd: 'sub/deep' }), 'nothing'],
    [
      '`up -f` from the parent directory',
      (p) => p.effects('-f places/compose.yaml up -d', { cwd: '..' }),
      'nothing',
    ],
    [
      '`up --project-directory`',
      (p) => p.effects('--project-directory places up -d', { cwd: '..' }),
      'nothing',
    ],
    [
      '`up` with COMPOSE_FILE',
      (p) => p.effects('up -d', { cwd: '..', env: { COMPOSE_FILE: 'places/compose.yaml' } }),
      'nothing',
    ],
    ['`up -f -`', (p) => p.effects('-f - up -d', { input: p.read('compose.yaml') }), 'nothing'],
    [
      '`ps` without a file or a name',
      (p) => p.message('ps', /no configuration file/, { cwd: '..' }),
      'exit 1, no configuration file',
    ],
    [
      '`up -p` without a file',
      (p) => p.message('-p places up -d', /no configuration file/, { cwd: '..' }),
      'exit 1, no configuration file',
    ],
    [
      '`ps` with COMPOSE_PROJECT_NAME and no file',
      (p) => p.output('ps --services', { cwd: '..', env: { COMPOSE_PROJECT_NAME: 'places' } }),
      'app',
    ],
    ['`ps -p` of an unknown project', (p) => p.output('-p nobody ps -q', { cwd: '..' }), ''],
    [
      '`logs -p` without a file',
      (p) => p.sorted('-p places logs', /.*out.*/g, { cwd: '..' }),
      'app-1  | out of app',
    ],
    [
      '`cp` in a subdirectory uses that directory',
      (p) => p.call('cp app:/app.conf got', { cwd: 'sub' }).then(() => p.read('sub/got')),
      'conf',
    ],
    [
      '`restart -p` without a file',
      (p) => p.effects('-p places restart', { cwd: '..' }),
      'start app, stop app',
    ],
    [
      '`up --env-file` in a subdirectory',
      (p) =>
        p
          .call('--env-file ../other.env up -d', { cwd: 'sub' })
          .then(() => p.inside('app', 'echo $WORD $MORE')),
      'other 1',
    ],
    ['`down -p` without a file', (p) => p.effects('-p places down', { cwd: '..' }), 'stop app'],
  ],
};

export const commands = { stops, signals, reports, access, oneoffs: oneOffs, places };
