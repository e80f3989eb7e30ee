/** Divides the stores among rounds, so that each form of data runs under each command that can declare it. A round has a cluster of its own. Pure. */
import type { SeededRandom } from '../../simulation/effects/random.ts';
import { forms } from './forms.ts';
import { type Deployer, deployers, type StoreKind } from './model.ts';

/** Each store is written twice a second, and is read after each step. More stores would overload a small machine. */
const mostStores = 8;

export interface Round {
  readonly deployer: Deployer;
  readonly stores: readonly StoreKind[];
}

function canDeploy(deployer: Deployer, { image, mount }: StoreKind): boolean {
  if (deployer === 'compose up') return true;
  const hasFlags = 'flags' in forms[mount].declare({ name: '', path: '', share: '' });
  return image === 'registry' && (deployer === 'stack deploy' || hasFlags);
}

export function roundsOf(all: readonly StoreKind[], random: SeededRandom): Round[] {
  return deployers.flatMap((deployer) => {
    const shuffled = all
      .filter((store) => canDeploy(deployer, store))
      .map((store) => ({ store, rank: random.float() }))
      .sort((first, second) => first.rank - second.rank)
      .map(({ store }) => store);
    const count = Math.ceil(shuffled.length / mostStores);
    return Array.from({ length: count }, (_, round) => ({
      deployer,
      stores: shuffled.filter((_store, index) => index % count === round),
    }));
  });
}
