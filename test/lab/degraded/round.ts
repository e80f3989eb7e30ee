/** Puts one host into a state, checks the cluster's reaction, and ends the state again. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { type LabHost, waitFor } from '../lab.ts';
import type { DegradedCluster, Role } from './degraded-cluster.ts';
import { type HostState, hostStates, type StateName } from './states.ts';

export interface Round {
  readonly state: StateName;
  readonly role: Role;
}

export interface Outcome {
  /** The time until the last request that failed. */
  readonly seconds: number;
  readonly failedRequests: number;
  readonly deploySeconds: number;
  /** The problems that appeared meanwhile. */
  readonly listed: readonly string[];
}

export const longestRecoverySeconds = 30;

/** `meanwhile` runs when the cause is listed. */
export async function playRound(
  cluster: DegradedCluster,
  { state, role }: Round,
  meanwhile?: (host: LabHost, observer: LabHost) => Promise<void>,
): Promise<Outcome> {
  const { lab, client } = cluster;
  const { begin, end, cause }: HostState = hostStates[state];
  const host = await cluster.hostWith(role);
  const [peer, observer] = lab.hosts.filter((other) => other !== host) as [LabHost, LabHost];
  const place = { lab, host, peer };
  const before = await cluster.problemTexts(observer);
  const countRepairs = () => readFileSync(host.logPath, 'utf8').split('has been repaired').length;
  const repairsBefore = countRepairs();
  const beganMs = Date.now();
  await begin(place);
  // The deploy may end the fault, for example by replacing a hung task, and may also be what reveals it.
  const listed = new Set<string>();
  const watching = setInterval(async () => {
    for (const text of await cluster.problemTexts(observer).catch(() => [])) listed.add(text);
  }, 1_000);
  try {
    const seconds = await client.recovery(beganMs, 90_000);
    const failedRequests = client.failuresSince(beganMs).length;
    const deployMs = Date.now();
    await cluster.deploy(observer);
    const deploySeconds = (Date.now() - deployMs) / 1000;
    await waitFor(`the cause ${cause} for ${host.name}`, 60_000, () => {
      const isMeant = (text: string) =>
        new RegExp(`^${host.name}:| on ${host.name} `).test(text) && cause?.test(text);
      // A repair of an earlier round may still be listed.
      const isNew = (text: string) => !before.includes(text) || countRepairs() > repairsBefore;
      assert.ok(!cause || [...listed].filter(isNew).some(isMeant), [...listed].join('; '));
      return true;
    });
    await meanwhile?.(host, observer);
    await client.recovery(Date.now() - 3_000, longestRecoverySeconds * 1000);
    return {
      seconds,
      failedRequests,
      deploySeconds,
      listed: [...listed].filter((text) => !before.includes(text)),
    };
  } finally {
    clearInterval(watching);
    await end?.(place);
    await cluster.settle();
  }
}
