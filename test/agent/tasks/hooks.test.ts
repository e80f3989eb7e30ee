/** Tests when an agent runs a task's hooks, and what the managers learn of them. */
import assert from 'node:assert/strict';
import type { Duplex } from 'node:stream';
import type { WireTask } from '../../../agent/message-conversion.ts';
import type { ExecCommand } from '../../../proto/engine/exec-command.ts';
import type { Hooks } from '../../../proto/options/hooks.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { splitOutput } from '../../../proto/syntax/program-output.ts';
import { startNode, wireTask } from '../node.ts';

const hook = (line: string) => ({ command: line.split(' ') });

/** The command `cat` runs until the test calls `finish`. */
async function nodeWith(hooks: Hooks, labels = {}) {
  const node = await startNode();
  const { execs } = node.engine;
  const [create, start] = [execs.create.bind(execs), execs.start.bind(execs)];
  const commands: ExecCommand[] = [];
  let stream: Duplex | undefined;
  execs.create = (id, command) => {
    commands.push(command);
    return create(id, { ...command, stdin: true });
  };
  execs.start = async (id) => {
    stream = await start(id);
    return stream;
  };
  const task = wireTask('t1', 'web:1', {
    restarts_in_place: true,
    service_annotations: {
      name: 'web',
      labels: { [projectServiceLabel]: 'web', 'shoal.hooks': JSON.stringify(hooks), ...labels },
    },
  });
  const assign = async (over: Partial<WireTask> = {}) => {
    node.managers.assign({ ...task, ...over });
    await node.clock.run(5_000);
  };
  await assign();
  return {
    node,
    assign,
    commands,
    lines: () => commands.map(({ command }) => command.join(' ')),
    status: () => node.managers.last('t1')!,
    container: () => node.engine.states()[0]!,
    finish: () => stream?.end(),
  };
}

describe('agent: hooks', () => {
  it('a container counts as started only after them, and a restarted daemon repeats none', async () => {
    const post_start = ['echo 1', 'cat', 'echo 3'].map(hook);
    const { node, lines, status, finish } = await nodeWith({ post_start });
    assert.deepEqual([status().state, status().container?.pid], ['STARTING', 0]);
    assert.equal(status().message, 'running post_start hook 2');
    await node.restart();
    await node.clock.run(5_000);
    finish();
    await node.untilState('t1', 'RUNNING');
    assert.ok(status().container?.pid);
    assert.deepEqual(lines(), ['echo 1', 'cat', 'echo 3']);
  });

  it('get their settings, which are not on the container', async () => {
    const settings = { user: 'root', working_dir: '/etc', privileged: true, environment: ['KEY=quiet'] };
    const { node, commands } = await nodeWith({ post_start: [{ ...hook('echo'), ...settings }] });
    const expected = { user: 'root', workingDir: '/etc', privileged: true, env: ['KEY=quiet'] };
    assert.partialDeepStrictEqual(commands, [expected]);
    assert.doesNotMatch(JSON.stringify([...node.engine.requests()]), /quiet/);
  });

  it('run for a stop and a start, but not for a crash', async () => {
    const hooks = { post_start: [hook('echo start')], pre_stop: [hook('echo stop')] };
    const { node, assign, lines, container, status } = await nodeWith(hooks);
    const { id } = container();
    node.engine.exit(id, 1);
    await node.clock.run(5_000);
    await assign({ desired_state: 'SHUTDOWN' });
    await assign({ status: { state: 'ASSIGNED', round: 1, container: { container_id: id } } });
    assert.equal(status().state, 'RUNNING');
    assert.deepEqual(lines(), ['echo start', 'echo stop', 'echo start']);
  });

  it('a failure skips the later ones, and neither stops the container nor keeps it from stopping', async () => {
    const failing = ['exit 3', 'echo later'].map(hook);
    const { assign, lines, status } = await nodeWith({ post_start: failing, pre_stop: failing });
    const err = 'post_start hook 1 exited with status 3';
    assert.partialDeepStrictEqual(status(), { state: 'RUNNING', has_failed_hook: true, err });
    await assign({ desired_state: 'SHUTDOWN' });
    assert.deepEqual([status().state, status().err], ['SHUTDOWN', 'pre_stop hook 1 exited with status 3']);
    assert.deepEqual(lines(), ['exit 3', 'exit 3']);
  });

  it('an error of the engine, which may repeat the command, counts as output', async () => {
    const { node, assign, status } = await nodeWith({ pre_stop: [hook('KEY=quiet')] });
    node.engine.execs.create = () => Promise.reject(new Error('KEY=quiet not found'));
    await assign({ desired_state: 'SHUTDOWN' });
    assert.equal(splitOutput(status().err!).sentence, 'pre_stop hook 1 could not start');
  });

  it('one that hangs holds up the stop for a minute', async () => {
    const { node, assign, container, status } = await nodeWith({
      post_start: [hook('cat')],
      pre_stop: [hook('cat')],
    });
    await assign({ desired_state: 'SHUTDOWN' });
    await node.clock.run(50_000);
    assert.equal(container().phase, 'running');
    await node.untilState('t1', 'SHUTDOWN');
    assert.match(status().err!, /took more than 60 s/);
  });

  it('don’t delay the end of a task that must not run twice on an isolated node', async () => {
    const labels = { 'shoal.partition.stop-on-isolation': 'after:10s' };
    const { node, assign, container } = await nodeWith({ pre_stop: [hook('cat')] }, labels);
    await assign({ desired_state: 'SHUTDOWN' });
    node.managers.kill('m1:2377');
    await node.clock.run(30_000);
    assert.equal(container().phase, 'exited');
  });
});
