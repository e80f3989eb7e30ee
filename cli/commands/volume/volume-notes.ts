/** What commands about nodes and tasks say about volumes. They succeed without it, for example with an older daemon. */
import { type ListedVolume, userName } from '../../../proto/api/volumes.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { type Context, filterQuery } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import { copyLines } from '../../output/volume-text.ts';
import { getVolume, getVolumes } from './volume-requests.ts';

function volumesWith(client: ApiClient, ...filters: string[]): Promise<ListedVolume[]> {
  return getVolumes(client, { filters: filterQuery(filters) }).catch(() => []);
}

/** Names the services that can't leave a node that is being drained. */
export async function warnOfWaitingServices(client: ApiClient, nodeId: string): Promise<void> {
  const volumes = await volumesWith(client, `node=${nodeId}`);
  const uses = volumes.flatMap(({ Name, Users }) =>
    Users.filter(({ IsBound }) => IsBound).map((user) => ({ user: userName(user), Name })),
  );
  if (uses.length === 0) return;
  const { Node } = volumes[0]!;
  const users = new Set(uses.map(({ user }) => user));
  for (const user of users) {
    const names = uses.filter((use) => use.user === user).map(({ Name }) => Name);
    const reason = names.every(isSlotPin)
      ? 'it is pinned to that node'
      : `its ${names.length === 1 ? 'volume' : 'volumes'} ${names.join(', ')} ${names.length === 1 ? 'is' : 'are'} there`;
    printNote(`Warning: ${user} does not run while node ${Node} is drained, because ${reason}.`);
  }
  printNote(
    `To run ${users.size === 1 ? 'it' : 'them'} on other nodes: shoal node drain ${Node} --move-volumes`,
  );
}

/** Names the volumes that are still recorded on a node that was removed. */
export async function noteVolumesLeft(client: ApiClient, nodeId: string): Promise<void> {
  const volumes = await volumesWith(client, `node=${nodeId}`);
  if (volumes.length === 0) return;
  const describe = ({ Name, Users }: ListedVolume) =>
    Users.length > 0 ? `${Name} (used by ${Users.map(userName).join(', ')})` : Name;
  printNote(
    [
      `Warning: these volumes stay recorded on node ${volumes[0]!.Node}, and tasks that use them wait: ${volumes.map(describe).join(', ')}`,
      'Join that machine to the cluster again, or for each volume:',
      '  shoal volume restore NAME --node NODE --force   restores a backup',
      '  shoal volume assign NAME NODE [--empty]         uses the copy on another node, or starts without data',
      '  shoal volume rm --force NAME                    forgets a volume that no service mounts',
    ].join('\n'),
  );
}

/** Shows the copies between which the user has to choose before the tasks of a service, or of one slot, can start. */
export async function printChoices(context: Context, service: string, slot?: number): Promise<void> {
  const client = context.client();
  const states = ['ambiguous', 'node-down', 'node-removed', 'missing', 'replaced'].map(
    (one) => `state=${one}`,
  );
  for (const { Name, Users } of await volumesWith(client, `service=${service}`, ...states)) {
    const isUsed = Users.some(
      (user) => user.Service === service && user.IsBound && (!slot || (user.Slot ?? slot) === slot),
    );
    const volume = isUsed ? await getVolume(client, Name, { size: true }).catch(() => undefined) : undefined;
    if (!volume?.Copies.some(({ Status }) => Status === 'unknown' || Status === 'outdated')) continue;
    print([`Copies of volume ${Name}:`, ...copyLines(volume.Copies, context.clock.now())].join('\n'));
  }
}
