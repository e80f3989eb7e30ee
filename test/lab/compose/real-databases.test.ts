/** Tests that Debian's MariaDB and RabbitMQ keep their data under `shoal compose up`, from files written for the official images. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { composeProgram } from '../../cli/compose/plugin.ts';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { formCluster, tasksOf } from '../cluster.ts';
import { serverImage } from '../images/real-images.ts';
import { Lab, labMissing, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';

/** The health check allows 25 s, and the import takes 45 s. The constraint keeps the database away from the power cut. */
const shopFiles = {
  'compose.yaml': `services:
  db:
    image: registry:5000/mariadb:10.11
    restart: unless-stopped
    environment: {MARIADB_ROOT_PASSWORD: r, MARIADB_DATABASE: app, MARIADB_USER: app, MARIADB_PASSWORD: app}
    volumes: ["data:/var/lib/mysql", "./init:/docker-entrypoint-initdb.d:ro"]
    healthcheck:
      test: mariadb-admin ping -h 127.0.0.1 --silent
      interval: 5s
      retries: 5
    deploy: {placement: {constraints: [node.hostname==h1]}}
volumes: {data: {}}
`,
  'init/dump.sql':
    'create table customers(i int); do sleep(45); /* stands for a large dump */ create table orders(i int);\n',
};

/** The file sets no host name, although RabbitMQ keeps its data in a directory that is named after the host. */
const brokerFiles = {
  'compose.yaml': `services:
  rabbitmq:
    image: registry:5000/rabbitmq:3.10
    container_name: rabbitmq
    restart: unless-stopped
    volumes:
      - rabbit:/var/lib/rabbitmq
volumes:
  rabbit:
`,
};

/** The images are loaded into the engines, and are in no registry. */
const unresolved = '--no-resolve-image';
const limitMs = 180_000;
const clientFolder = (lab: Lab) => join('/var/lib', lab.name, 'client');

/** Writes a project. `attempt` runs `shoal compose` in it, and `compose` also expects success and returns the output. */
function createProject(lab: Lab, name: string, files: Record<string, string>) {
  const folder = join(clientFolder(lab), name);
  writeFiles(folder, files);
  const attempt = (...words: string[]) => shoalCompose(lab.host(1).shoalSocket, folder, words);
  const compose = async (...words: string[]) => {
    const { status, stdout, stderr } = await attempt(...words);
    assert.equal(status, 0, `${words.join(' ')}: ${stdout}\n${stderr}`);
    return stdout;
  };
  const column = async (field: string) => (await compose('ps', '--format', `{{.${field}}}`)).trim();
  return { attempt, compose, column };
}

async function importSlowly(lab: Lab) {
  const { attempt, compose, column } = createProject(lab, 'shop', shopFiles);
  const login = ['-h', 'db', '-uapp', '-papp', 'app'];
  const firstUp = await attempt('up', '-d', '--wait', unresolved);
  const firstTasks = await tasksOf(lab.host(1), 'shop_db');
  await waitFor('MariaDB to be healthy', limitMs, async () => (await column('Health')) === 'healthy');
  const secondUp = await attempt('up', '-d', '--wait', unresolved);
  return {
    firstUp,
    secondUp,
    tables: await compose('exec', '-T', 'db', 'mariadb', ...login, '-Ne', 'show tables'),
    dump: await attempt('run', '--rm', unresolved, 'db', 'mariadb-dump', ...login),
    failure: await attempt('run', '--rm', unresolved, 'db', 'mariadb', ...login, '-e', 'drop table missing'),
    firstTasks,
    lastTasks: await tasksOf(lab.host(1), 'shop_db'),
  };
}

/** Publishes three messages before each of two restarts, and then reads the queue. */
async function moveAndCutPower(lab: Lab) {
  const { compose, column } = createProject(lab, 'broker', brokerFiles);
  const shell = (script: string) => compose('exec', '-T', 'rabbitmq', 'sh', '-ec', script);
  const start = async () => {
    await waitFor('RabbitMQ to accept clients', limitMs, () => shell('amqp-declare-queue -q probe'));
    return { node: await column('Node'), id: await column('ID'), hostname: await shell('hostname') };
  };
  const publish = async (word: string) => {
    await shell(`for n in 1 2 3; do amqp-publish --persistent -r jobs -b ${word}-$n; done`);
    // amqp-publish does not wait for the broker's confirmation.
    await waitFor('the messages to be written', limitMs, () => shell(`grep -rq ${word}-3 /var/lib/rabbitmq`));
  };

  await compose('up', '-d', unresolved);
  const first = await start();
  await shell('amqp-declare-queue --durable -q jobs');
  await publish('before-move');

  // Moves to a worker, so that the power cut leaves the manager running.
  const target = lab.host(first.node === 'h2' ? 3 : 2);
  await lab.host(1).shoal('volume', 'move', 'broker_rabbit', target.name);
  const moved = await start();
  await publish('before-cut');

  await target.powerOff();
  await target.powerOn();
  await target.startShoald();
  const rebooted = await start();
  const messages = await shell('while amqp-get -q jobs; do echo; done');
  return { target: target.name, starts: [first, moved, rebooted], messages };
}

describe('lab: MariaDB and RabbitMQ in Compose projects', () => {
  let lab: Lab;
  let mariadb: ReturnType<typeof importSlowly>;
  let rabbitmq: ReturnType<typeof moveAndCutPower>;

  before(async function () {
    if (labMissing() || !existsSync(composeProgram)) return this.skip();
    const archives = await Promise.all([serverImage('mariadb'), serverImage('rabbitmq')]);
    lab = await Lab.up(3, 'shoal-databases');
    await lab.script('image', 'registry:5000/mariadb:10.11', archives[0]);
    await lab.script('image', 'registry:5000/rabbitmq:3.10', archives[1]);
    // The hosts share this machine's disk, but the nodes must not see the client's files.
    mkdirSync(clientFolder(lab));
    for (const host of lab.hosts) await host.exec('mount', '-t', 'tmpfs', 'client', clientFolder(lab));
    await formCluster(lab, 1);
    // Runs the projects in parallel, because most of the time is spent waiting.
    mariadb = importSlowly(lab);
    rabbitmq = moveAndCutPower(lab);
    await Promise.allSettled([mariadb, rabbitmq]);
  });

  after(() => lab?.down());

  it('`up --wait` fails while MariaDB imports for longer than its health check allows, and succeeds afterwards', async () => {
    const { firstUp, secondUp } = await mariadb;
    assert.equal(firstUp.status, 1, firstUp.stdout);
    assert.match(firstUp.stderr, /unhealthy/);
    assert.equal(secondUp.status, 0, secondUp.stderr);
  });

  it('MariaDB completes the import in its first container, and has all tables', async () => {
    const { tables, firstTasks, lastTasks } = await mariadb;
    safety.equal(tables, 'customers\norders\n');
    assert.deepEqual(
      lastTasks.map((task) => [task.ID, task.Status.State]),
      [[firstTasks[0]?.ID, 'running']],
    );
  });

  it('`run` prints the output of mariadb-dump, and returns the exit code of a failing statement', async () => {
    const { dump, failure } = await mariadb;
    assert.equal(dump.status, 0, dump.stderr);
    assert.match(dump.stdout, /^\/\*.*TABLE `customers`.*TABLE `orders`.*\n-- Dump completed [^\n]*\n$/s);
    assert.equal(failure.status, 1);
    assert.match(failure.stderr, /ERROR 1051 .*Unknown table 'app\.missing'/);
  });

  it('RabbitMQ keeps its host name and its durable messages through a volume move and a power cut', async () => {
    const { target, starts, messages } = await rabbitmq;
    safety.deepEqual(messages.trim().split('\n'), [
      ...[1, 2, 3].map((number) => `before-move-${number}`),
      ...[1, 2, 3].map((number) => `before-cut-${number}`),
    ]);
    assert.deepEqual(
      starts.map(({ node }) => node === target),
      [false, true, true],
    );
    // The move makes a new task, which the reboot resumes in place.
    assert.deepEqual(
      starts.map(({ id }) => id === starts[1]!.id),
      [false, true, true],
    );
    assert.equal(new Set(starts.map(({ hostname }) => hostname)).size, 1);
  });
});
