/** What happens to a project after its first start: crashes, health checks, changed files, a reboot, and its removal. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: these are variables of compose files
import type { Observation, Project, Scenario } from './life-project.ts';

const exit = (p: Project, service: string, code: 0 | 3) =>
  p.call(`exec -d ${service} kill -${code ? 'USR1' : 'USR2'} 1`);
const staysDown = (service: string, code: 0 | 3) => async (p: Project) => {
  await exit(p, service, code);
  return p.reaches(service, /exited/);
};
const comesBack = (service: string, code: 0 | 3) => async (p: Project) => {
  const starts = p.count(`start ${service}`);
  await exit(p, service, code);
  await p.hasNoted(`start ${service}`, starts + 1);
  return p.reaches(service, /running/);
};

const crashes: Scenario = {
  services: { plain: {}, always: { restart: 'always' }, failure: { restart: 'on-failure' } },
  observations: [
    ['a crash without a restart policy', staysDown('plain', 3), 'plain exited 3'],
    ['`ps` leaves out a crashed container', (p) => p.sorted('ps --services'), 'always, failure'],
    [
      '`exec` in a crashed container',
      (p) => p.message('exec -T plain true', /not running/),
      'exit 1, not running',
    ],
    ['a clean exit with `restart: on-failure`', staysDown('failure', 0), 'failure exited 0'],
    [
      'a crash with `restart: always`',
      async (p) => {
        await p.inside('always', 'hostname >/data/name; touch /file');
        return comesBack('always', 3)(p);
      },
      'always running',
    ],
    [
      'the host name after a crash',
      (p) => p.inside('always', 'hostname | cmp - /data/name && echo same'),
      'same',
    ],
    ['a file outside of volumes after a crash', (p) => p.inside('always', 'ls /file'), '/file'],
    ['a clean exit with `restart: always`', comesBack('always', 0), 'always running'],
  ],
};

const script = (text: string) => ({ command: ['sh', '-c', text] });
const needs = (service: string, condition: string) => ({
  depends_on: { [service]: { condition: `service_${condition}` } },
});

const exits: Scenario = {
  services: { app: {} },
  observations: [
    [
      '`up` of a program that does not exist',
      (p) => p.change({ typo: { command: ['/missing'] } }).message('up -d typo', /\/missing/),
      'exit 1, /missing',
    ],
    [
      '`up` in the foreground ends with its containers',
      (p) => p.change({ short: script('echo done; exit 6') }).sorted('up short', /short-1 +\| done/g),
      'short-1  | done',
    ],
  ],
};

const checks = (file: string, more = {}) => ({
  healthcheck: { test: `test -e /data/${file}`, interval: '1s', retries: 2, ...more },
});

const health: Scenario = {
  services: { client: {}, slow: checks('slow', { start_period: '1h', start_interval: '1s' }) },
  observations: [
    [
      'the first `up -d` does not wait for a slow health check',
      async (p) => p.journal().sort().join(', '),
      'start client, start slow',
    ],
    ['a container in its start period', (p) => p.states('slow'), 'slow running starting'],
    ['`exec` in a container that is not healthy yet', (p) => p.inside('slow', 'echo here'), 'here'],
    [
      'the name of a container that is not healthy yet',
      (p) => p.inside('client', 'ping -c 1 slow >/dev/null && echo found'),
      'found',
    ],
    [
      '`up --wait-timeout` fails in the start period',
      (p) => p.effects('up --wait --wait-timeout 1'),
      'exit 1',
    ],
    ['`up --wait` succeeds once the check passes', (p) => p.touch('slow').effects('up --wait'), 'nothing'],
    ['a container that has become healthy', (p) => p.states('slow'), 'slow running healthy'],
    [
      '`up --wait` with a failing check',
      (p) => p.change({ sick: checks('sick') }).message('up --wait', /unhealthy/),
      'exit 1, unhealthy',
    ],
    ['a container that has never been healthy', (p) => p.states('sick'), 'sick running unhealthy'],
    [
      'an unhealthy dependency fails `up`',
      (p) => p.change({ app: needs('sick', 'healthy') }).effects('up -d'),
      'exit 1',
    ],
    [
      'an unhealthy container recovers',
      (p) => p.touch('sick').reaches('sick', / healthy/),
      'sick running healthy',
    ],
    [
      '`up` then starts the dependent, and nothing has restarted',
      async (p) => {
        const outcome = await p.message('up --wait');
        await p.hasNoted('start app');
        return [outcome, ...p.journal().sort()].join(', ');
      },
      'ok, start app, start client, start sick, start slow',
    ],
    [
      'a healthy container becomes unhealthy',
      async (p) => {
        await p.inside('client', 'rm /data/sick');
        const states = await p.reaches('sick', /exited|unhealthy/);
        return states.replace(/ \d+$/, '');
      },
      'sick running unhealthy',
    ],
  ],
};

const changes: Scenario = {
  services: { db: {}, web: { depends_on: ['db'], environment: { WORD: '${WORD}' } } },
  files: { '.env': 'WORD=one\n' },
  observations: [
    [
      '`up --dry-run` changes nothing',
      (p) => p.write({ '.env': 'WORD=two\n' }).effects('up -d --dry-run'),
      'nothing',
    ],
    [
      '`logs` after a container was replaced',
      (p) => p.effects('up -d').then(() => p.sorted('logs web', /out.*/g)),
      'out of web',
    ],
    ['an invalid file changes nothing', (p) => p.change({ db: { wrong: 1 } }).effects('up -d'), 'exit 1'],
    [
      '`up` of an unknown service',
      (p) => p.change({ db: { wrong: undefined } }).message('up -d nobody', /no such service/),
      'exit 1, no such service',
    ],
  ],
};

const withCache = { volumes: ['data:/data', '/cache', './app.conf:/app.conf:ro'] };

const removal: Scenario = {
  services: { app: withCache },
  files: { 'app.conf': 'one\n' },
  observations: [
    [
      '`up` after a mounted file has changed',
      (p) => p.write({ 'app.conf': 'two\n' }).effects('up -d'),
      'nothing',
    ],
    ['the container sees the changed file', (p) => p.inside('app', 'touch /cache/a; cat /app.conf'), 'two'],
    [
      'an anonymous volume outlives its container',
      (p) => p.call('up -d --force-recreate').then(() => p.inside('app', 'ls /cache')),
      'a',
    ],
    ['`up -V` replaces the container', (p) => p.effects('up -d -V [--yes]'), 'start app, stop app'],
    [
      '`up -V` empties only anonymous volumes',
      (p) => p.inside('app', 'ls /cache; ls /data; touch /cache/b'),
      'journal',
    ],
    ['`down` stops the containers and keeps named volumes', (p) => p.effects('down'), 'stop app'],
    ['`stop` after `down`', (p) => p.message('stop'), 'ok'],
    ['`start` after `down`', (p) => p.message('start'), 'exit 1'],
    [
      'an anonymous volume after `down` and `up`',
      (p) => p.call('up -d app').then(() => p.inside('app', 'ls /cache')),
      '',
    ],
    [
      '`down -v` without a terminal',
      async (p) => `${await p.message('down -v')}, volume: ${p.hasVolume()}`,
      'ok, volume: false',
    ],
    [
      '`down -v` removes named volumes',
      async (p) => `${await p.message('down -v [--yes]')}, volume: ${p.hasVolume()}`,
      'ok, volume: false',
    ],
  ],
};

export const events = { removal, crashes, exits, health, changes };

/** The hosts lose power between `observations` and `afterReboot`. */
export const reboot: Scenario = {
  services: {
    plain: { restart: 'no' },
    always: { restart: 'always' },
    unless: { restart: 'unless-stopped', volumes: ['data:/data', '/cache'] },
    failure: { restart: 'on-failure' },
    halted: { restart: 'unless-stopped' },
    eager: { restart: 'always' },
  },
  observations: [
    ['`stop` of two services', (p) => p.effects('stop halted eager'), 'stop eager, stop halted'],
    [
      'a write to an anonymous volume',
      (p) => p.inside('unless', 'hostname >/cache/name; sync; ls /cache'),
      'name',
    ],
  ],
};

const returns = (service: string) => async (p: Project) => {
  await p.hasNoted(`start ${service}`, 2);
  return p.reaches(service, /running/);
};

export const afterReboot: readonly Observation[] = [
  ['`restart: always` after a reboot', returns('always'), 'always running'],
  ['`restart: unless-stopped` after a reboot', returns('unless'), 'unless running'],
  ['`restart: on-failure` after a reboot', returns('failure'), 'failure running'],
  ['`restart: no` after a reboot', (p) => p.reaches('plain', /exited/), 'plain exited 255'],
  ['a stopped service with `unless-stopped` after a reboot', (p) => p.states('halted'), 'halted exited 0'],
  ['a stopped service with `always` after a reboot', (p) => p.states('eager'), 'eager running'],
  [
    'the host name and an anonymous volume after a reboot',
    (p) => p.inside('unless', 'hostname | cmp - /cache/name && echo same'),
    'same',
  ],
  [
    'names resolve after a reboot',
    (p) =>
      p.inside(
        'unless',
        'for i in $(seq 60); do ping -c 1 always >/dev/null && echo found && break; sleep 1; done',
      ),
    'found',
  ],
  ['`up` after a reboot', (p) => p.effects('up -d plain halted always'), 'start halted, start plain'],
];
