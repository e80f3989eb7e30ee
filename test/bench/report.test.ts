import assert from 'node:assert/strict';
import { exitCodeOf, lineOf, type Metric, ownMetric, reportOf, requirePeer, withBaseline } from './report.ts';

const metric = { name: 'time', unit: 's', ours: [2, 3, 4], peer: [3, 4, 5] };
const verdict = (over: Partial<Metric>) => lineOf('some', { ...metric, ...over }).holds;

describe('the report of a bench', () => {
  it('compares Shoal’s samples with the peer’s', () => {
    assert.equal(verdict({ limit: { kind: 'ratio', atMost: 0.8 } }), true);
    assert.equal(verdict({ limit: { kind: 'ratio', atMost: 0.7 } }), false);
    assert.equal(verdict({ limit: { kind: 'ratio-least', atLeast: 0.7 } }), true);
    assert.equal(verdict({ limit: { kind: 'ratio-least', atLeast: 0.8 } }), false);
    assert.equal(verdict({ limit: { kind: 'ratio-of-best', atLeast: 0.8 } }), true);
    assert.equal(verdict({ limit: { kind: 'ratio-of-best', atLeast: 0.9 } }), false);
  });

  it('takes an earlier release as the peer', () => {
    const limited: Metric = { ...metric, peer: [], limit: { kind: 'ratio', atMost: 1 } };
    const earlier = [lineOf('some', ownMetric('time', 's', [1, 2, 2, 2, 9]))];
    const [time, other] = withBaseline([limited, ownMetric('other', 's', [1], 2)], earlier);
    assert.deepEqual([lineOf('some', time!).ratio, other!.peer], [1.5, []]);
  });

  it('requires the peer’s figure for a limit, but not for a target', () => {
    const bound = { kind: 'ratio', atMost: 1 } as const;
    const alone = (more: Partial<Metric>) => [lineOf('some', { ...metric, peer: [], ...more })];
    assert.throws(() => requirePeer(alone({ limit: bound })), /the peer has no figure for time/);
    requirePeer(alone({ target: bound }));
  });

  it('a ratio limit counts as not measured when there is no peer', () => {
    assert.equal(verdict({ peer: [], limit: { kind: 'ratio', atMost: 1 } }), 'not measured');
    assert.equal(verdict({ peer: [], limit: { kind: 'ratio-least', atLeast: 1 } }), 'not measured');
  });

  it('an absolute limit is checked without a peer, and any limit is broken when Shoal has no samples', () => {
    assert.equal(verdict({ peer: [], limit: { kind: 'worst', atMost: 4 } }), true);
    assert.equal(verdict({ peer: [], limit: { kind: 'worst', atMost: 3 } }), false);
    assert.equal(verdict({ ours: [] }), false);
    assert.equal(verdict({ ours: [], limit: { kind: 'ratio', atMost: 1 } }), false);
  });

  const memory = (megabytes: number) =>
    lineOf('some', { ...ownMetric('memory', 'MB', [megabytes], 120), target: { kind: 'worst', atMost: 80 } });

  it('prints a missed target beside its limit and exits with 0 while the limit holds', () => {
    const lines = [memory(111), lineOf('some', ownMetric('time', 's', [1], 2))];
    assert.equal(exitCodeOf(lines), 0);
    assert.match(reportOf(lines), /^memory .* max <= 120 MB: holds +max <= 80 MB: not reached yet$/m);
    assert.match(reportOf(lines), /^time .* max <= 2 s: holds$/m);
    assert.match(reportOf(lines), /\nBroken limits: none\nTargets not reached yet: memory$/);
  });

  it('exits with 1 and names the metric when a limit is broken', () => {
    assert.equal(exitCodeOf([memory(70), memory(121)]), 1);
    assert.match(reportOf([memory(121)]), /max <= 120 MB: BROKEN.*\n\nBroken limits: memory\n/);
  });

  it('reports a target as reached when the samples meet it', () => {
    assert.match(
      reportOf([memory(80)]),
      /max <= 80 MB: reached\n\nBroken limits: none\nTargets not reached yet: none$/,
    );
  });

  it('does not count a target as missed when its peer was not measured', () => {
    const line = lineOf('some', { ...metric, peer: [], target: { kind: 'ratio', atMost: 0.5 } });
    assert.equal(line.reached, 'not measured');
    assert.match(reportOf([line]), /ratio <= 0.5: not measured\n.*Targets not reached yet: none$/s);
  });
});
