/**
 * About how many seconds files of tests take, so that the longest begin first: a hint, which changes the order and nothing
 * else. `lab-files.ts` has those of the lab; all others that are not named take next to none.
 */
import { labFiles, otherLabSeconds } from './lab-files.ts';
import { nameOf } from './selection.ts';

const seconds: Readonly<Record<string, number>> = {
  'simulation/simulation': 150,
  'simulation/planted-bugs': 30,
  'cli/clusters/clocks': 120,
  'conformance/compose/stack-deploy': 120,
  'conformance/docker-cli/flags/service-flags': 90,
  'cli/clusters/leaving': 95,
  'manager/raft/killed-leader': 70,
  'agent/network/data-plane': 60,
  'cli/clusters/cluster': 60,
  'cli/daemon/directory/truncated-files': 60,
  'cli/clusters/backup': 35,
  'cli/clusters/returning': 35,
  'cli/access/users': 30,
  'cli/dashboard/users': 25,
  'cli/dashboard/page': 20,
  'manager/overload': 25,
  'conformance/docker-cli/coverage': 25,
  'cli/daemon/daemon': 20,
  'cli/terminal': 20,
  'cli/volume/cluster': 20,
  'cli/usage-error': 20,
  'deploy/demo': 20,
  'manager/raft/transport/transport': 20,
  'manager/raft/log/sealed-file-writer': 20,
  'simulation/rollout/rollout': 20,
};

/** The files that durations are known of, without `.test.ts`, from `test`. */
export const timedFiles: readonly string[] = [...Object.keys(seconds), ...Object.keys(labFiles)];

/** `path`: e.g. `dist/test/lab/failover.test.js`. */
export function expectedSeconds(path: string): number {
  const name = nameOf(path);
  return labFiles[name]?.seconds ?? seconds[name] ?? (name.startsWith('lab/') ? otherLabSeconds : 1);
}
