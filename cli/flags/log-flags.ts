/** Applies `--log-driver` and `--log-opt` of `shoal swarm update` to the cluster's default. Pure. */
import { nodeName } from '../../proto/objects/node.ts';
import type { ClusterNode, SwarmSpec } from '../../proto/objects/objects.ts';
import { UsageError } from '../usage-error.ts';
import { parseNamed } from './value-parsers.ts';

export interface LogFlags {
  logDriver?: string;
  logOpt?: string[];
}

/** Docker documents -1 as unlimited, but engines refuse it. A size that no disk has also works on stock engines. */
const unlimitedSize = '1000t';

/** As for a service, `--log-driver` drops the earlier options, and `--log-opt` alone adds to them. */
export function taskDefaultsOf({ TaskDefaults }: SwarmSpec, { logDriver, logOpt = [] }: LogFlags) {
  if (logDriver === undefined && logOpt.length === 0) return TaskDefaults;
  const { Name = '', Options: before } =
    logDriver === undefined ? { ...TaskDefaults.LogDriver } : { Name: logDriver };
  if (!Name && logOpt.length > 0)
    throw new UsageError(
      '--log-opt needs a driver, because nodes may differ in theirs: add --log-driver json-file',
    );
  const Options = { ...before, ...parseNamed(logOpt, '--log-opt') };
  if (Options['max-size'] === '-1') Options['max-size'] = unlimitedSize;
  // With an invalid size, no new task of the cluster could start.
  if (!/^(?=.*[1-9])\d+(\.\d+)? ?[kmgtp]?i?b?$/i.test(Options['max-size'] ?? unlimitedSize))
    throw new UsageError(
      `--log-opt max-size=${Options['max-size']}: write a size such as 50m, or -1 for no limit`,
    );
  return { LogDriver: { Name, Options } };
}

/** The scheduler checks only a service's own driver, so new tasks would fail on a node that lacks the default driver. */
export function checkLogDriver(driver: string, nodes: readonly ClusterNode[]): void {
  for (const node of nodes) {
    const names = (node.Description.Engine.Plugins ?? []).flatMap(({ Type, Name }) =>
      Type === 'Log' ? Name : [],
    );
    if (
      names.length > 0 &&
      !['none', ...names].some((name) => name === driver || name === `${driver}:latest`)
    )
      throw new UsageError(
        `node ${nodeName(node)} has no log driver ${driver}: use one of ${names.join(', ')}`,
      );
  }
}
