/** Tests that managers leak nothing when clients disconnect from a stream early. */
import assert from 'node:assert/strict';
import { ApiClient } from '../../../cli/client/api-client.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import {
  dropStream,
  moments,
  openFiles,
  type StreamKind,
  streamRequests,
} from '../../bench/soak/dropped-streams.ts';
import { TestDaemon, waitFor } from './daemon.ts';

describe('cli: streams whose clients disconnect', function () {
  this.timeout(120_000);
  const daemons: TestDaemon[] = [];
  let task: string;
  const apiOf = ({ socket }: TestDaemon) => new ApiClient({ kind: 'unix', path: socket });
  const counts = () => daemons.map(({ pid }) => openFiles(pid));
  const sessions = () =>
    daemons.flatMap(({ log }) => log.match(/session with the managers established/g) ?? []).length;

  before(async () => {
    for (const name of ['leader', 'follower']) daemons.push(await TestDaemon.start(name));
    const [leader, follower] = daemons as [TestDaemon, TestDaemon];
    await leader.out('swarm', 'init');
    const token = await leader.out('swarm', 'join-token', '-q', 'manager');
    await follower.out('swarm', 'join', '--token', token, leader.address);
    await follower.out(
      'service',
      'create',
      '--name',
      'web',
      '--constraint',
      'node.hostname==leader',
      'nginx',
    );
    task = (await apiOf(follower).get<Task[]>('/tasks'))[0]!.ID;
    await waitFor('both agents to have a session', 60_000, async () => sessions() >= daemons.length);
  });
  after(() => Promise.all(daemons.map((daemon) => daemon.destroy())));

  async function expectNoLeak(kind: StreamKind, clients: number, repeats = 2): Promise<void> {
    const sessionsBefore = sessions();
    const before = counts();
    for (const daemon of daemons) {
      const target = { api: apiOf(daemon), service: 'web', task };
      // Clients that wait for headers run last. When they finish, the daemon has also handled the earlier clients.
      for (const moment of moments) {
        for (let client = 0; client < clients; client += 1)
          await dropStream(daemon.socket, await streamRequests[kind](target), moment);
      }
    }
    // The first request of a kind may open a connection that later requests share.
    const isBack = async () => counts().every((count, at) => count <= before[at]! + 2);
    await waitFor('the files to be closed', 15_000, isBack).catch(() => {
      // A busy machine can cause an election. The agents' connections then move to the other manager, so the counts can't be compared.
      if (sessions() > sessionsBefore && repeats > 0) return expectNoLeak(kind, clients, repeats - 1);
      assert.fail(`open files of leader and follower: ${before} before, ${counts()} after`);
    });
  }

  for (const kind of Object.keys(streamRequests) as StreamKind[]) {
    // Deriving the key of a backup takes a tenth of a second.
    const clients = kind === 'backup' ? 4 : 40;
    it(`${kind}: no file stays open when ${clients} clients disconnect before or after the headers`, async () => {
      await expectNoLeak(kind, clients);
      for (const daemon of daemons) assert.doesNotMatch(daemon.log, /a request failed|MaxListeners/);
    });
  }
});
