/**
 * About how many seconds files of tests take, so that the longest begin first: a hint, which changes the order and nothing
 * else. `lab-files.ts` has those of the lab; all others that are not named take next to none.
 */
import { labFiles, otherLabSeconds } from './lab-files.ts';
import { nameOf } from './selection.ts';

const seconds: Readonly<Record<string, number>> = {
  'simulation/simulation': 118,
  'simulation/planted-bugs': 64,
  'simulation/rollout/rollout': 11,
  'conformance/compose/stack-deploy': 135,
  'cli/clusters/clocks': 127,
  'manager/raft/killed-leader': 74,
  'cli/clusters/leaving': 64,
  'conformance/docker-cli/flags/service-flags': 63,
  'agent/network/data-plane': 60,
  'cli/compose/commands': 58,
  'cli/compose/renamed': 40,
  'cli/clusters/cluster': 56,
  'cli/daemon/directory/truncated-files': 53,
  'cli/clusters/returning': 37,
  'cli/dashboard/objects': 34,
  'cli/volume/cluster': 31,
  'manager/volumes/operations/interruptions': 29,
  'cli/clusters/dropped-streams': 27,
  'proto/backup/restic': 26,
  'proto/backup/upkeep': 70,
  'proto/backup/targets': 36,
  'proto/backup/live-backups': 18,
  'cli/clusters/backup': 22,
  'agent/routes/changes': 22,
  'manager/overload': 21,
  'manager/certificates/orders': 18,
  'cli/access/users': 20,
  'deploy/demo': 20,
  'cli/daemon/daemon': 18,
  'cli/backups/cluster-backups': 16,
  'conformance/docker-cli/format/format': 16,
  'cli/dashboard/users': 15,
  'cli/dashboard/page': 15,
  'cli/compose/lost-node': 15,
  'cli/usage-error': 14,
  'cli/completion/shells': 14,
  'cli/image/commands': 13,
  'cli/clusters/limits': 12,
  'conformance/docker-cli/coverage': 11,
  'cli/terminal': 10,
  'manager/volumes/operations/move': 10,
};

/** The files that durations are known of, without `.test.ts`, from `test`. */
export const timedFiles: readonly string[] = [...Object.keys(seconds), ...Object.keys(labFiles)];

/** `path`: e.g. `dist/test/lab/failover.test.js`. */
export function expectedSeconds(path: string): number {
  const name = nameOf(path);
  return labFiles[name]?.seconds ?? seconds[name] ?? (name.startsWith('lab/') ? otherLabSeconds : 1);
}
