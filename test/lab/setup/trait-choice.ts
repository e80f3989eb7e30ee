/** Chooses the traits of the hosts of ten clusters from a seed. Pure. */
import { type SeededRandom, seededRandom } from '../../simulation/effects/random.ts';
import { type TraitName, traitKinds, traits } from './trait-table.ts';

export type HostTraits = readonly TraitName[];

const clusterCount = 10;
const hostsPerCluster = 3;
/** How many hosts of each round get no trait of a kind. With few of them, the first three clusters have nearly every trait. */
const plainHosts = 2;

/** For each kind, the hosts take its traits in a random order, round after round, so a trait is repeated only after all others have occurred. */
export function chooseClusters(seed: number): HostTraits[][] {
  const random = seededRandom(seed);
  const hosts = Array.from({ length: clusterCount * hostsPerCluster }, (): TraitName[] => []);
  for (const kind of Object.values(traitKinds)) {
    const round = [...(Object.keys(kind) as TraitName[]), ...Array<undefined>(plainHosts).fill(undefined)];
    const waiting: (TraitName | undefined)[] = [];
    for (const host of hosts) {
      const fits = (name: TraitName | undefined) =>
        !name || !host.some((other) => traits[name].excludes?.includes(other));
      if (!waiting.some(fits)) waiting.push(...shuffled(round, random));
      const [name] = waiting.splice(waiting.findIndex(fits), 1);
      if (name) host.push(name);
    }
  }
  return Array.from({ length: clusterCount }, () => hosts.splice(0, hostsPerCluster));
}

function shuffled<T>(list: readonly T[], random: SeededRandom): T[] {
  const left = [...list];
  return list.flatMap(() => left.splice(random.integer(left.length), 1));
}
