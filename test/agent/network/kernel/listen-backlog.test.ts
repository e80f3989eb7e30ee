import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import {
  backlogTimeoutMs,
  lastRequestsMs,
  pendingConnections,
  waitForEmptyBacklog,
} from '../../../../agent/network/kernel/listen-backlog.ts';
import { realClock } from '../../../../cli/runtime.ts';
import type { Clock } from '../../../../proto/runtime/runtime.ts';
import { waitFor } from '../../../lab/lab.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';

const head =
  '  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode';

describe('pending connections', () => {
  it('are counted from each listener’s backlog and incomplete handshakes, over IPv4 and IPv6', () => {
    const tcp = [
      head,
      '   0: 00000000:0050 00000000:0000 0A 00000000:00000003 00:00000000 00000000     0        0 12 1 0 100 0 0 10 0',
      '   1: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 13 1 0 100 0 0 10 0',
      // This established connection has unread data, but the program has already accepted it.
      '   2: 0301000A:0050 0901000A:C350 01 00000000:00000010 00:00000000 00000000     0        0 14 1 0 20 4 30 10 -1',
      '   3: 0301000A:0050 0901000A:C351 03 00000000:00000000 01:00000001 00000000     0        0 0 1 0',
    ];
    const tcp6 = [
      head,
      `   0: ${'0'.repeat(32)}:0050 ${'0'.repeat(32)}:0000 0A 00000000:0000001F 00:00000000 00000000     0        0 15 1 0 100 0 0 10 0`,
    ];
    assert.equal(pendingConnections([tcp.join('\n'), tcp6.join('\n')]), 3 + 1 + 31);
    assert.equal(pendingConnections([head, '']), 0);
  });

  it('are not all that a stop waits for: a request in progress gets a moment too', async () => {
    const listener = '0: 00000000:0050 00000000:0000 0A 00000000:00000000 00';
    const request = '1: 0301000A:0050 0901000A:C350 01 00000000:00000000 00';
    const waitedMs = async (requestMs: number) => {
      const clock = new VirtualClock();
      const startMs = clock.monotonicMs();
      const ageMs = () => clock.monotonicMs() - startMs;
      const processFiles = async () =>
        new Map([['tcp', `${listener}\n${ageMs() < requestMs ? request : ''}`]]);
      const kernel = { run: async () => '', processFiles } as unknown as Kernel;
      const waited = waitForEmptyBacklog(kernel, clock, 7).then(ageMs);
      await clock.run(backlogTimeoutMs);
      return waited;
    };
    assert.deepEqual(
      [await waitedMs(0), await waitedMs(100), await waitedMs(Infinity)],
      [0, 100, lastRequestsMs],
    );
  });

  describe('pending connections of a process', function () {
    this.timeout(60_000);
    const kernel = new Kernel();
    const started: ChildProcess[] = [];
    const server = `
      require('node:net').createServer(() => console.log('taken')).listen(80, () => console.log('listens'))`;
    const client = `require('node:net').connect(80, '127.0.0.1', () => console.log('connected'))`;

    function start(...command: string[]): ChildProcess {
      const [program = '', ...rest] = command;
      const child = spawn(program, rest, { stdio: ['ignore', 'pipe', 'inherit'] });
      started.push(child);
      return child;
    }

    /** Starts a server that has stopped accepting connections and has one connection pending. */
    async function blocked(): Promise<ChildProcess> {
      const script = `ip link set lo up && exec "${process.execPath}" -e "$0"`;
      const child = start('unshare', '--net', 'sh', '-c', script, server);
      await once(child.stdout!, 'data');
      child.kill('SIGSTOP');
      const asker = start('nsenter', `--net=/proc/${child.pid}/ns/net`, process.execPath, '-e', client);
      await once(asker.stdout!, 'data');
      return child;
    }

    before(function () {
      if (process.getuid?.() !== 0) this.skip();
    });

    afterEach(async () => {
      for (const child of started.splice(0)) {
        if (child.exitCode !== null) continue;
        child.kill('SIGKILL');
        await once(child, 'close');
      }
    });

    it('the agent waits until the program has accepted its pending connections', async () => {
      const child = await blocked();
      let looks = 0;
      const clock: Clock = {
        ...realClock,
        // Time stands still, so that a slow check can't cause a timeout.
        monotonicMs: () => 0,
        after: (waitMs, action) => {
          looks += 1;
          if (looks === 3) child.kill('SIGCONT');
          return realClock.after(waitMs, action);
        },
      };
      const taken = once(child.stdout!, 'data');
      await waitForEmptyBacklog(kernel, clock, child.pid!);
      assert.ok(looks >= 3, `it was looked ${looks} times`);
      assert.match(String((await taken)[0]), /taken/);
    });

    it('late connections are dropped instead of rejected, so that the client’s retry reaches another task', async () => {
      const closing = `${server}; process.on('SIGTERM', () => process.exit())`;
      const stays = start('unshare', '--net', 'sh', '-c', 'echo ready; exec sleep 1000');
      await once(stays.stdout!, 'data');
      const enter = ['nsenter', `--net=/proc/${stays.pid}/ns/net`];
      const door = start(...enter, process.execPath, '-e', closing);
      const elsewhere = start('unshare', '--net', 'sh', '-c', 'echo ready; exec sleep 1000');
      await Promise.all([once(door.stdout!, 'data'), once(elsewhere.stdout!, 'data')]);
      const within = new Kernel({ prefix: ['nsenter', `--net=/proc/${elsewhere.pid}/ns/net`] });
      await within.ip([
        `link add eth0 type veth peer name eth0 netns ${stays.pid}`,
        'address add 192.0.2.1/24 dev eth0',
        'link set eth0 up',
      ]);
      const there = new Kernel({ prefix: enter });
      await there.ip(['address add 192.0.2.2/24 dev eth0', 'link set eth0 up']);
      await waitForEmptyBacklog(kernel, realClock, door.pid!);
      door.kill('SIGTERM');
      await once(door, 'exit');
      const ask = client.replace('127.0.0.1', '192.0.2.2');
      const asker = start('nsenter', `--net=/proc/${elsewhere.pid}/ns/net`, process.execPath, '-e', ask);
      // The client's first packet was sent and not rejected.
      await waitFor('an attempt', 20_000, async () =>
        / 02 /.test((await kernel.processFiles(elsewhere.pid!, ['tcp']))?.get('tcp') ?? ''),
      );
      const another = start(...enter, process.execPath, '-e', server);
      await once(another.stdout!, 'data');
      await there.nft(['flush set inet shoal shoal_silent']);
      assert.match(String((await once(asker.stdout!, 'data'))[0]), /connected/);
    });

    it('the agent waits only until a timeout, and does not wait when the process is gone', async () => {
      const child = await blocked();
      let nowMs = 0;
      const clock: Clock = {
        ...realClock,
        monotonicMs: () => nowMs,
        after: (waitMs, action) => {
          nowMs += waitMs;
          return realClock.after(0, action);
        },
      };
      await waitForEmptyBacklog(kernel, clock, child.pid!);
      assert.ok(nowMs >= backlogTimeoutMs, `given up after ${nowMs} ms`);
      nowMs = 0;
      await waitForEmptyBacklog(kernel, clock, 2 ** 30);
      assert.equal(nowMs, 0);
    });
  });
});
