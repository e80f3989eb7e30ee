import assert from 'node:assert/strict';
import { missingChainsIn } from '../../../../agent/network/bridge/iptables-chains.ts';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { isLoss, KernelMonitor, rulesChangedBy } from '../../../../agent/network/kernel/kernel-monitor.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';

describe('other programs’ changes to the kernel’s network', () => {
  it('are detected from the output of nft and ip', () => {
    assert.equal(rulesChangedBy('# new generation 12 by process 27090 (iptables-restor)'), 'iptables-restor');
    assert.equal(rulesChangedBy('delete rule inet shoal c handle 4'), undefined);
    const link = (flags: string, rest: string) => `3: vx4097: <${flags}> mtu 1450 qdisc noqueue ${rest}`;
    for (const [line, expected] of [
      ['Deleted 3: vx4097: <BROADCAST> mtu 1450 qdisc noop state DOWN', true],
      ['Deleted 9: shwg0: <POINTOPOINT,NOARP> mtu 1440 state DOWN', true],
      ['Deleted 9: eth0: <BROADCAST> mtu 1500 state DOWN', false],
      [link('BROADCAST,MULTICAST,UP,LOWER_UP', 'master shoal4097 state UNKNOWN'), false],
      [link('BROADCAST,MULTICAST,UP,LOWER_UP', 'state UNKNOWN'), true],
      [link('BROADCAST,MULTICAST', 'master shoal4097 state DOWN'), true],
      ['Deleted local 10.0.1.2 dev shoal4097 table local scope host ', true],
      ['Deleted local fde0:d94b:1f8c::2 dev shoal4097 table local proto kernel metric 0', true],
      ['Deleted fe80::/64 dev shoal4097 proto kernel metric 256 pref medium', false],
      ['Deleted multicast ff00::/8 dev shoal4097 table local proto kernel', false],
      ['local 10.0.1.2 dev shoal4097 table local scope host ', false],
    ] as const) {
      assert.equal(isLoss(line), expected, line);
    }
  });

  /** A kernel whose tool output is supplied by the test. */
  class TalkingKernel extends Kernel {
    readonly tell = new Map<string, (line: string) => void>();
    readonly end = new Map<string, (reason: string) => void>();
    readonly made = new Map<'nft' | 'iptables-restore', number>();
    override get changes() {
      return this.made;
    }
    override follow(
      tool: string,
      _: readonly string[],
      onLine: (line: string) => void,
      onEnd: (reason: string) => void,
    ): () => void {
      this.tell.set(tool, onLine);
      this.end.set(tool, onEnd);
      return () => {};
    }
  }

  function watched() {
    const clock = new VirtualClock();
    const kernel = new TalkingKernel();
    const looks: number[] = [];
    const onChange = () => looks.push(clock.monotonicMs());
    const watch = new KernelMonitor({ kernel, clock, log: silentLog, onChange });
    watch.start();
    const changed = (name: string) => kernel.tell.get('nft')!(`# new generation 1 by process 2 (${name})`);
    return { clock, kernel, watch, looks, changed };
  }

  it('are reported promptly, and simultaneous changes are reported once', async () => {
    const { clock, looks, changed, kernel } = watched();
    changed('iptables');
    changed('nft');
    kernel.tell.get('ip')!('Deleted 3: vx4097: <BROADCAST> mtu 1450 qdisc noop state DOWN');
    await clock.run(5_000);
    assert.equal(looks.length, 1);
  });

  it('are distinguished from the agent’s own changes', async () => {
    const { clock, looks, changed, kernel } = watched();
    kernel.made.set('nft', 2).set('iptables-restore', 1);
    changed('nft');
    changed('nft');
    changed('iptables-restor');
    await clock.run(5_000);
    assert.equal(looks.length, 0, 'all of it was ours');
    kernel.made.set('nft', 3);
    changed('nft');
    changed('nft');
    await clock.run(5_000);
    assert.equal(looks.length, 1, 'one was not');
  });

  it('are reported less and less often while they keep happening, and promptly again after a quiet period', async () => {
    const { clock, looks, changed } = watched();
    for (let second = 0; second < 300; second += 1) {
      changed('iptables');
      await clock.run(1_000);
    }
    assert.ok(looks.length >= 5 && looks.length <= 20, `${looks.length} looks`);
    await clock.run(120_000);
    const before = looks.length;
    changed('iptables');
    await clock.run(1_000);
    assert.equal(looks.length, before + 1);
  });

  it('are assumed to have happened while the monitor was interrupted', async () => {
    const { clock, looks, kernel, watch } = watched();
    kernel.end.get('nft')!('nft: killed');
    await clock.run(10_000);
    assert.equal(looks.length, 1);
    watch.stop();
    kernel.end.get('ip')!('ip: killed');
    await clock.run(100_000);
    assert.equal(looks.length, 1, 'nobody listens any more');
  });
});

describe('iptables chains that the engine is missing', () => {
  it('are parsed from the engine’s error message', () => {
    const failed = (words: string) => `driver failed: (iptables failed: ${words} (exit status 2))`;
    for (const [words, expected] of [
      [
        "iptables --wait -I FORWARD -o shoal4096 -j DOCKER: iptables v1.8.9 (nf_tables): Chain 'DOCKER' does not exist",
        ['filter DOCKER'],
      ],
      [
        'iptables --wait -t nat -A DOCKER -p tcp -d 0/0 --dport 80 -j DNAT --to-destination 1.2.3.4:80: iptables: No chain/target/match by that name.',
        ['nat DOCKER'],
      ],
      [
        'iptables --wait -I DOCKER-ISOLATION-STAGE-1 -i br0 ! -o br0 -j DOCKER-ISOLATION-STAGE-2: iptables: No chain/target/match by that name.',
        ['filter DOCKER-ISOLATION-STAGE-1', 'filter DOCKER-ISOLATION-STAGE-2'],
      ],
      ['iptables --wait -I FORWARD -j MINE: iptables: No chain/target/match by that name.', []],
      ['iptables --wait -A DOCKER -j ACCEPT: Permission denied', []],
      ['no such image', []],
    ] as const) {
      const found = missingChainsIn(failed(words)).map(({ table, name }) => `${table} ${name}`);
      assert.deepEqual(found, expected, words);
    }
  });
});
