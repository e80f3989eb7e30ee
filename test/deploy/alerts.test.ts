/** Checks the alert rules and the dashboard with Prometheus' own tool: each alert fires while its fault lasts, and at no other time. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { stringify } from 'yaml';
import { createMetrics } from '../../manager/metrics.ts';
import { VirtualClock } from '../simulation/effects/clock.ts';
import { monitoringPath, queries, rules } from './monitoring-files.ts';

const rulesPath = monitoringPath('alerts.yml');
const promtool = (process.env.PATH ?? '')
  .split(delimiter)
  .map((folder) => join(folder, 'promtool'))
  .find((path) => existsSync(path));

/** Maps a series name with labels to its usual value and its value during the fault. */
type Series = Readonly<Record<string, readonly [usual: number, fault: number]>>;

const faults: Readonly<Record<string, Series>> = {
  ShoalDaemonDown: { 'up{instance="h1"}': [1, 0] },
  ShoalNoLeader: { 'swarm_manager_leader{instance="h1"}': [1, 0] },
  ShoalManagerLost: {
    'shoal_raft_members{instance="h1"}': [1, 2],
    'swarm_node_manager{instance="h1"}': [1, 1],
  },
  ShoalNodeDown: { 'swarm_manager_nodes{state="down"}': [0, 1] },
  ShoalTasksMissing: {
    'shoal_service_tasks_desired{service="web"}': [3, 3],
    'shoal_service_tasks_running{service="web"}': [3, 2],
  },
  ShoalUpdatePaused: { 'shoal_service_updates{state="paused"}': [0, 1] },
  ShoalBackupFailed: { 'shoal_backup_failed{of="volume",volume="db"}': [0, 1] },
  ShoalBackupOverdue: { 'shoal_backup_overdue{of="cluster"}': [0, 1] },
  ShoalProblem: { 'shoal_problems{kind="crash-loop",type="service",name="db"}': [0, 1] },
  ShoalClockWrong: { 'shoal_manager_clock_ahead_seconds{node="h2"}': [0, -90] },
  ShoalNetworkProblem: { 'shoal_network_problems{instance="h1"}': [0, 2] },
  ShoalNetworkBehind: { 'shoal_network_reconcile_lag_seconds{instance="h1"}': [0.1, 60] },
  ShoalConnectionsFull: {
    'shoal_network_conntrack_entries{instance="h1"}': [100, 950],
    'shoal_network_conntrack_entries_limit{instance="h1"}': [1000, 1000],
  },
};

describe('monitoring: alert rules', () => {
  it('each have a recommended action, and a simulated fault in this test', () => {
    assert.deepEqual(rules.map(({ alert }) => alert).sort(), Object.keys(faults).sort());
    for (const { alert, annotations } of rules) assert.match(annotations.action, /"\w+ /, alert);
  });

  it('use only metrics that exist, and so does the dashboard', async () => {
    const nothing = () => undefined;
    const source = { store: nothing, raft: nothing, networks: nothing, node: nothing };
    const { registry } = createMetrics(source, new VirtualClock());
    const known = new Set(registry.getMetricsAsArray().map(({ name }) => name));
    const used = [...rules.map(({ expr }) => expr), ...queries].flatMap(
      (expr) => expr.match(/\b(?:shoal|swarm)_\w+/g) ?? [],
    );
    const missing = used.map((name) => name.replace(/_bucket$/, '')).filter((name) => !known.has(name));
    // The daemon's process registers this metric itself.
    assert.deepEqual([...new Set(missing)], ['shoal_build_info']);
  });

  it('are valid, and so are the dashboard’s queries', function () {
    if (!promtool) this.skip();
    const folder = mkdtempSync(join(tmpdir(), 'shoal-queries-'));
    const path = join(folder, 'queries.yml');
    const asRules = queries.map((expr, at) => ({ record: `query:${at}`, expr }));
    writeFileSync(path, stringify({ groups: [{ name: 'dashboard', rules: asRules }] }));
    try {
      execFileSync(promtool, ['check', 'rules', path], { stdio: 'pipe' });
    } finally {
      rmSync(folder, { recursive: true });
    }
  });

  it('fire while the fault lasts', function () {
    if (!promtool) this.skip();
    const folder = mkdtempSync(join(tmpdir(), 'shoal-alerts-'));
    const tests = Object.entries(faults).map(([alert, series]) => ({
      interval: '15s',
      // The series has its usual value for five minutes, the fault's value for ten, and then its usual value again.
      input_series: Object.entries(series).map(([name, [usual, fault]]) => ({
        series: name.replace('{', '{job="shoal",'),
        values: `${usual}x19 ${fault}x39 ${usual}x60`,
      })),
      promql_expr_test: ['4m45s', '14m45s', '16m'].map((eval_time, at) => ({
        expr: `count(ALERTS{alertname="${alert}",alertstate="firing"})`,
        eval_time,
        exp_samples: at === 1 ? [{ labels: '{}', value: 1 }] : [],
      })),
    }));
    const path = join(folder, 'tests.yml');
    writeFileSync(path, stringify({ rule_files: [rulesPath], evaluation_interval: '15s', tests }));
    try {
      execFileSync(promtool, ['test', 'rules', path], { stdio: 'pipe' });
    } catch (error) {
      assert.fail((error as { stderr: Buffer }).stderr.toString());
    } finally {
      rmSync(folder, { recursive: true });
    }
  });
});
