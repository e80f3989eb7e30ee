import assert from 'node:assert/strict';
import {
  checkClusterSettings,
  defaultMaxReplicas,
  defaultRestartGraceMs,
  maxReplicasLabel,
  maxReplicasOf,
  restartGraceLabel,
  restartGraceMsOf,
} from '../../../proto/options/cluster-settings.ts';

describe('cluster settings', () => {
  it('have defaults when they are missing or invalid', () => {
    for (const spec of [
      undefined,
      { Labels: {} },
      { Labels: { [maxReplicasLabel]: 'many', [restartGraceLabel]: 'long' } },
    ]) {
      assert.equal(maxReplicasOf(spec), defaultMaxReplicas);
      assert.equal(restartGraceMsOf(spec), defaultRestartGraceMs);
    }
  });

  it('are read from labels', () => {
    const spec = { Labels: { [maxReplicasLabel]: '250000', [restartGraceLabel]: '2m30s' } };
    assert.equal(maxReplicasOf(spec), 250_000);
    assert.equal(restartGraceMsOf(spec), 150_000);
    checkClusterSettings(spec.Labels);
    assert.equal(restartGraceMsOf({ Labels: { [restartGraceLabel]: '0s' } }), 0);
  });

  it('are refused with an error that names the label and the value', () => {
    for (const [label, value] of [
      [maxReplicasLabel, '0'],
      [maxReplicasLabel, '1e6'],
      [maxReplicasLabel, '1000001'],
      [restartGraceLabel, '90'],
      [restartGraceLabel, '25h'],
    ] as const) {
      assert.throws(
        () => checkClusterSettings({ [label]: value }),
        new RegExp(`${label} must be .*"${value}"`),
      );
    }
  });
});
