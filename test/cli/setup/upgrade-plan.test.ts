import assert from 'node:assert/strict';
import type { Facts, HostFacts } from '../../../cli/setup/facts.ts';
import { planUpgrade } from '../../../cli/setup/upgrade-plan.ts';
import { bare, clusterOf, factsOf, member, release } from './hosts.ts';

const old = (number: number, role: 'manager' | 'worker' = 'manager') => member(number, role, '0.3.0');
const [leader, follower, worker] = [old(1), old(2), old(3, 'worker')];
const all = [leader, follower, worker];
const whole = (...hosts: HostFacts[]) => factsOf(hosts, clusterOf(hosts));
const names = (hosts: readonly HostFacts[]) => hosts.map(({ name }) => name).join(' ');

describe('the plan of shoal setup --upgrade', () => {
  const orders: [string, Facts, string, boolean][] = [
    ['a whole cluster', whole(...all), 'h3 h2 h1', true],
    ['a cluster whose follower is upgraded', whole(leader, member(2, 'manager'), worker), 'h3 h1', true],
    ['a cluster whose managers are upgraded', whole(member(1, 'manager'), worker), 'h3', false],
    ['an upgraded cluster', whole(member(1, 'manager')), '', false],
    ['a manager that is not named', factsOf([leader, worker], clusterOf(all)), 'h3 h1', false],
    [
      'a worker that is down and not named',
      factsOf([leader, follower], clusterOf(all, ['h3'])),
      'h2 h1',
      true,
    ],
  ];
  for (const [title, facts, order, isFinal] of orders)
    it(`orders the hosts, and finds the last manager, with ${title}`, () => {
      const plan = planUpgrade(facts, release);
      assert.deepEqual([plan.faults, names(plan.hosts), plan.isFinal], [[], order, isFinal]);
    });

  const refusals: [Facts, RegExp][] = [
    [whole(member(1, 'manager', '0.2.0')), /^h1: .*only consecutive releases/],
    [
      factsOf([leader], clusterOf([leader, member(2, 'worker', '0.2.0')])),
      /^h2: .*only consecutive releases/,
    ],
    [whole(member(1, 'manager', '0.10.0')), /^h1: .*does not go back to 0.4.0/],
    [factsOf([leader, worker], clusterOf(all, ['h2'])), /^h2: it is not Ready or not Reachable/],
    [factsOf([leader, bare(2)], clusterOf([leader])), /^h2: it is in no cluster/],
    [factsOf([worker]), /^h3: .*also name a manager/],
  ];
  for (const [facts, fault] of refusals)
    it(`refuses with ${fault.source}`, () => {
      const { faults } = planUpgrade(facts, release);
      assert.equal(faults.length, 1, faults.join('\n'));
      assert.match(faults[0]!, fault);
    });

  const slow = { ...worker, has: worker.has.filter((thing) => thing !== 'kernel-wireguard') };
  const withSetting = (setting: object) => factsOf(all, { ...clusterOf(all), ...setting });
  const declined = withSetting({ hasDeclinedEncryption: true });
  const encryptions: [string, Facts, boolean, boolean?][] = [
    ['all kernels have WireGuard', whole(...all), true],
    ['an earlier run has upgraded all hosts', whole(member(1, 'manager')), true],
    ['a worker with WireGuard is not named', factsOf([leader, follower], clusterOf(all)), true],
    ['a kernel lacks WireGuard', whole(leader, slow), false],
    ['that kernel’s host is not named', factsOf([leader], clusterOf([leader, slow])), false],
    ['a kernel lacks WireGuard, with --encrypt=true', whole(leader, slow), true, true],
    ['--encrypt=false is given', whole(...all), false, false],
    ['an admin has turned it off', declined, false],
    ['an admin has turned it off, with --encrypt=true', declined, true, true],
    ['it is on', withSetting({ isEncrypted: true }), false],
    ['a manager keeps the old release', factsOf([leader, worker], clusterOf(all)), false],
  ];
  for (const [title, facts, turnsOn, wish] of encryptions)
    it(`${turnsOn ? 'turns encryption on' : 'leaves encryption alone'} if ${title}`, () => {
      const { encryption } = planUpgrade(facts, release, wish);
      assert.deepEqual([encryption.turnsOn, encryption.steps.length], [turnsOn, Number(turnsOn)]);
    });

  it('names the nodes that keep the cluster unencrypted', () => {
    assert.match(
      planUpgrade(whole(leader, slow), release).encryption.notes.join(),
      /stays unencrypted, .* not available on h3\.\n.*swarm update --encrypt/,
    );
  });

  it('names the nodes that keep the old release', () => {
    assert.match(
      planUpgrade(factsOf([leader], clusterOf(all)), release).notes.join(),
      /does not name h2, h3/,
    );
  });

  it('first repairs locked and half installed hosts, although their cluster does not answer', () => {
    const shoal = { version: '0.4.0', isComplete: false };
    const half = { ...follower, shoal, swarm: undefined, has: [...follower.has, 'state'] };
    const plan = planUpgrade(factsOf([member(1, 'manager', '0.4.0', 'locked'), half, worker]), release);
    assert.deepEqual([plan.faults, names(plan.interrupted)], [[], 'h1 h2']);
  });
});
