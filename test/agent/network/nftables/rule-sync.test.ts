import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type { DesiredDataPlane, DesiredService } from '../../../../agent/network/desired-state.ts';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { rulesetCommands } from '../../../../agent/network/nftables/nft-syntax.ts';
import { RuleSync } from '../../../../agent/network/nftables/rule-sync.ts';
import { buildRuleset } from '../../../../agent/network/nftables/ruleset.ts';
import { drainedAddresses, ruleChanges } from '../../../../agent/network/reconcile-plan.ts';
import { realClock } from '../../../../cli/runtime.ts';
import { desired, endpoint, here, network, service } from '../desired-objects.ts';

const options = { nodeId: here };
const networks = [network(4097, { isIngress: true }), network(4098)];

const someService = fc.record({
  id: fc.integer({ min: 1, max: 4 }),
  endpoints: fc.uniqueArray(fc.integer({ min: 0, max: 3 }), { maxLength: 4 }),
  draining: fc.integer({ min: 0, max: 3 }),
  isPublished: fc.boolean(),
  isFar: fc.boolean(),
});

function made({
  id,
  endpoints,
  draining,
  isPublished,
  isFar,
}: typeof someService extends fc.Arbitrary<infer T> ? T : never): DesiredService {
  return service(`s${id}`, {
    networks: [
      { networkId: 'net4098', virtualAddresses: [`10.60.2.${id}`], aliases: [] },
      { networkId: 'net4097', virtualAddresses: [`10.60.1.${id}`], aliases: [] },
    ],
    ports: isPublished ? [{ name: '', protocol: 'tcp', targetPort: 80, publishedPort: 8000 + id }] : [],
    endpoints: endpoints.map((at) =>
      endpoint('net4098', '', {
        taskId: `t${id}-${at}`,
        nodeId: isFar ? 'node-2' : here,
        isDraining: at === draining,
        addresses: { net4098: [`10.60.2.${id * 10 + at}`], net4097: [`10.60.1.${id * 10 + at}`] },
      }),
    ),
  });
}

/** Sorts the commands and the elements of their sets, so that two lists of commands can be compared. */
function shuffled(commands: readonly string[]): string[] {
  return commands
    .map((command) =>
      command.replace(/\{ (.*) \}$/, (_, list: string) => `{ ${list.split(', ').sort().join(', ')} }`),
    )
    .sort();
}

/** Returns the sorted addresses that receive new connections. */
function servingIn({ services }: DesiredDataPlane): string[] {
  return services
    .flatMap(({ endpoints }) => endpoints)
    .flatMap(({ isDraining, addresses }) => (isDraining ? [] : Object.values(addresses).flat()))
    .sort();
}

describe('changes of rules', () => {
  it('are the same whether all services or only changed services are compared', async () => {
    const state = fc.uniqueArray(someService, { selector: ({ id }) => id, maxLength: 4 });
    await fc.assert(
      fc.property(state, state, (before, after) => {
        const first = desired(networks, before.map(made));
        // Unchanged items stay the same objects, as they do in updates from the managers.
        const services = after.map((one) => {
          const same = before.findIndex((other) => JSON.stringify(other) === JSON.stringify(one));
          return same < 0 ? made(one) : first.services[same]!;
        });
        const second: DesiredDataPlane = { ...first, services };
        const still = servingIn(second);
        assert.deepEqual(
          drainedAddresses(first, second).sort(),
          servingIn(first).filter((address) => !still.includes(address)),
        );
        assert.deepEqual(
          shuffled(ruleChanges(first, second, options)),
          shuffled(rulesetCommands(buildRuleset(first, options), buildRuleset(second, options))),
        );
      }),
    );
  });

  it('leave one service confined when another one comes or goes', () => {
    const [kept, other] = [1, 2].map((id) => service(`s${id}`, { confinedAddresses: [`10.60.1.${id}`] }));
    const alone = desired(networks, [kept!]);
    const both = { ...alone, services: [kept!, other!] };
    const element = 'element inet shoal shoal_confined4 { 10.60.1.2 }';
    assert.deepEqual(ruleChanges(alone, both, options), [`add ${element}`]);
    assert.deepEqual(ruleChanges(both, alone, options), [`delete ${element}`]);
  });

  it('cover the whole ruleset when networks change', () => {
    const first = desired(networks, [
      made({ id: 1, endpoints: [1], draining: 0, isPublished: true, isFar: false }),
    ]);
    const second = { ...first, networks: networks.slice(0, 1) };
    assert.deepEqual(
      ruleChanges(first, second, options),
      rulesetCommands(buildRuleset(first, options), buildRuleset(second, options)),
    );
  });
});

/** A kernel without rules in which every change succeeds. */
class EmptyKernel extends Kernel {
  override async run(): Promise<string> {
    return '';
  }
  override async nft(): Promise<void> {}
}

describe('the DNS port', () => {
  for (const [how, asked] of [
    ['rules', {}],
    ['the proxy', { 'shoal.ingress': 'proxy-protocol' }],
  ] as const) {
    it(`is refused and reported when it is published by ${how}`, async () => {
      const rules = new RuleSync(new EmptyKernel(), realClock, () => options);
      const ports = [{ name: '', protocol: 'tcp' as const, targetPort: 5353, publishedPort: 61053 }];
      const state = desired(networks, [service('dns', { ports, options: asked })]);
      try {
        await rules.sync(() => state, false);
        assert.deepEqual(
          [...rules.refusedPorts],
          [['tcp/61053', 'port 61053/tcp is used by the DNS server of this node: publish another port']],
        );
        assert.deepEqual(rules.allowed(state).services[0]?.ports, []);
        assert.equal(rules.proxied.size, 0);
      } finally {
        await rules.stop();
      }
    });
  }
});

/** A kernel that returns the ruleset only when the test allows it. Every change succeeds. */
class SlowKernel extends Kernel {
  readonly asked: (() => void)[] = [];
  carriedOut = 0;
  override run(): Promise<string> {
    return new Promise((resolve) => {
      this.asked.push(() => resolve(''));
    });
  }
  override async nft(): Promise<void> {
    this.carriedOut += 1;
  }
}

describe('reading the rules from the kernel', () => {
  const turns = async () => {
    for (let turn = 0; turn < 20; turn += 1) await null;
  };
  const state = (slot: number) =>
    desired(networks, [made({ id: 1, endpoints: [slot], draining: 9, isPublished: false, isFar: false })]);

  it('does not delay changes, even when a change forces the read to be repeated', async () => {
    const kernel = new SlowKernel();
    const rules = new RuleSync(kernel, realClock, () => options);
    const begun = rules.sync(() => state(0), false);
    await turns();
    kernel.asked.shift()?.();
    await begun;
    const look = rules.sync(() => state(2), true);
    await turns();
    await rules.sync(() => state(1), false);
    kernel.asked.shift()?.();
    await turns();
    assert.equal(kernel.asked.length, 1, 'what it saw was of before the change');
    await rules.sync(() => state(2), false);
    kernel.asked.shift()?.();
    await turns();
    assert.equal(kernel.carriedOut, 3);
    kernel.asked.shift()?.();
    assert.deepEqual(await look, state(2));
    assert.equal(kernel.carriedOut, 4, 'nothing stood there');
    await rules.stop();
  });

  it('finishes even when the rules change continuously', async () => {
    const kernel = new SlowKernel();
    const rules = new RuleSync(kernel, realClock, () => options);
    let isOver = false;
    const look = rules
      .sync(() => state(0), true)
      .finally(() => {
        isOver = true;
      });
    for (let change = 1; change < 50 && !isOver; change += 1) {
      void rules.sync(() => state(change % 4), false);
      await turns();
      kernel.asked.shift()?.();
      await turns();
    }
    await look;
    await rules.stop();
  });
});
