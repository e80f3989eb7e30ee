/** Reads the differences from Docker Swarm that manager/api/docker/README.md lists, and checks observations against them. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { repositoryRoot } from '../lab.ts';
import type { Observations } from './compared-cluster.ts';

const page = 'manager/api/docker/README.md';
const heading = '## What programs see at run time';

export interface KnownDifference {
  readonly area: string;
  readonly observation: string;
}

/** Reads the table's rows. The first cell is "area: observation; observation", and the last cell is the reason. */
export function knownDifferences(): KnownDifference[] {
  const text = readFileSync(join(repositoryRoot, page), 'utf8');
  const section = text.split(heading)[1]?.split('\n## ')[0];
  if (section === undefined) throw new Error(`${page} has no section "${heading}"`);
  const rows = section.split('\n').filter((line) => line.startsWith('|'));
  return rows.slice(2).flatMap((row) => {
    const cells = row
      .split('|')
      .slice(1, -1)
      .map((cell) => cell.replaceAll('`', '').trim());
    const [, area, observations] = /^([^:]+): (.+)$/.exec(cells[0] ?? '') ?? [];
    if (!area || !observations || cells.length !== 4 || cells.includes('')) {
      throw new Error(`${page}: a row needs "area: observation", both results and a reason: ${row}`);
    }
    return observations.split('; ').map((observation) => ({ area, observation }));
  });
}

/** Returns a message for each unlisted difference, and for each listed difference that does not occur. */
export function mismatches(area: string, swarm: Observations, shoal: Observations): string[] {
  const listed = new Set(
    knownDifferences()
      .filter((known) => known.area === area)
      .map(({ observation }) => observation),
  );
  const names = new Set([...Object.keys(swarm), ...Object.keys(shoal), ...listed]);
  return [...names].flatMap((name) => {
    const [expected, actual] = [swarm[name], shoal[name]];
    const title = `"${area}: ${name}"`;
    if (expected === undefined || actual === undefined) return `${title} was not observed in both clusters`;
    if (expected === '' && actual === '') return `${title} is empty in both clusters, so it compares nothing`;
    if (listed.has(name))
      return expected === actual ? `${title} no longer differs: remove it from ${page}` : [];
    if (expected === actual) return [];
    return `${title} differs, and ${page} does not list it\n  Docker Swarm: ${expected}\n  Shoal:        ${actual}`;
  });
}
