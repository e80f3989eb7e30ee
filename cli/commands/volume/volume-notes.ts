/** Notes about volumes that other commands print. A failure to produce a note doesn't fail the command. */

import {
  type ListedVolume,
  type ListedVolumeUser,
  type MovePlan,
  userName,
} from '../../../proto/api/volumes.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { pinOf } from '../../../proto/options/placement-constraint.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { leavingPinnedNode } from '../../../proto/problems/remedies.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { isDirectoryName, projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { nounWithNames, plural } from '../../../proto/syntax/wording.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { type Context, filterQuery } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import { copyLines } from '../../output/volume-text.ts';
import { getVolume, getVolumes, volumePath } from './volume-requests.ts';

export function volumesWith(client: ApiClient, ...filters: string[]): Promise<ListedVolume[]> {
  return getVolumes(client, { filters: filterQuery(filters) }).catch(() => []);
}

/** A service or slot that can run on only one node, because its volumes are there. */
interface BoundUser extends ListedVolumeUser {
  readonly volumes: readonly ListedVolume[];
  /** Whether a label of the service makes a drain keep each task running until its replacement runs. */
  readonly staysOnDrain: boolean;
}

function movePlanOf(client: ApiClient, name: string): Promise<MovePlan | undefined> {
  return client.post<MovePlan>(`${volumePath(name)}/move/plan`, {}).catch(() => undefined);
}

export async function isSwappedByDrain(
  client: ApiClient,
  { Name, Mirrors = [] }: ListedVolume,
): Promise<boolean> {
  const [, secondary] = Mirrors;
  if (secondary?.State !== 'current') return false;
  const plan = await movePlanOf(client, Name);
  return !plan?.Stays && !plan?.Targets.find(({ ID }) => ID === secondary.NodeID)?.Refusal;
}

async function boundUsers(client: ApiClient, nodeId: string): Promise<BoundUser[]> {
  const staying: ListedVolume[] = [];
  for (const volume of await volumesWith(client, `node=${nodeId}`))
    if (!(await isSwappedByDrain(client, volume))) staying.push(volume);
  const uses = staying.flatMap((volume) =>
    volume.Users.filter(({ IsBound }) => IsBound).map((user) => ({ user, volume })),
  );
  if (uses.length === 0) return [];
  const startFirst = await servicesLabelled(client, 'shoal.drain=start-first');
  return [...Map.groupBy(uses, ({ user }) => userName(user)).values()].map((own) => ({
    ...own[0]!.user,
    volumes: own.map(({ volume }) => volume),
    staysOnDrain: startFirst.some(({ ID }) => ID === own[0]!.user.ServiceID),
  }));
}

/** Warns about the services that can't leave a node that is being drained, and returns their ids. `isAtOnce` means that the drain stops all tasks at once. */
export async function warnOfWaitingServices(
  client: ApiClient,
  nodeId: string,
  isAtOnce = false,
): Promise<Set<string>> {
  const users = await boundUsers(client, nodeId);
  const pinned = (await servicesLabelled(client, projectServiceLabel)).filter(
    ({ Spec }) => pinOf(Spec) === nodeId,
  );
  const others = pinned.filter(({ ID }) => !users.some(({ ServiceID }) => ServiceID === ID));
  if (others.length > 0)
    printNote(
      `Warning: a constraint on node.id ties ${others.map(({ Spec }) => Spec.Name).join(', ')} to this node, and no other node takes over. If \`compose up\` added it for a proxy, \`${shoal} compose up -d\` in the project's directory chooses another node, or says how to.`,
    );
  for (const user of users) {
    const { Node } = user.volumes[0]!;
    const names = user.volumes.map(({ Name }) => Name);
    const subject = `its ${nounWithNames('volume', names)} ${plural(names.length, 'is', 'are')}`;
    const reason = names.every(isSlotPin) ? 'it is pinned to that node' : `${subject} there`;
    const end = isAtOnce ? 'stops' : user.IsJob ? 'finishes its running tasks' : 'stops in about 10 s';
    const effect =
      user.staysOnDrain && !isAtOnce
        ? `keeps running on node ${Node} (shoal.drain=start-first)`
        : `${end} and does not run while node ${Node} is drained`;
    printNote(`Warning: ${userName(user)} ${effect}, because ${reason}.`);
  }
  for (const way of await waysToLeave(client, users, pinned))
    printNote(`To run ${users.length === 1 ? 'it' : 'them'} on other nodes: ${way}`);
  return new Set([...users.map(({ ServiceID }) => ServiceID), ...others.map(({ ID }) => ID)]);
}

function servicesLabelled(client: ApiClient, label: string): Promise<Service[]> {
  return client.get<Service[]>('/services', { filters: filterQuery([`label=${label}`]) }).catch(() => []);
}

/** A drain moves neither host directories nor volumes that are mounted together with a host directory. */
async function waysToLeave(
  client: ApiClient,
  users: readonly BoundUser[],
  pinned: readonly Service[],
): Promise<Set<string>> {
  const ways = new Set<string>();
  for (const { Name, Node, Users } of new Set(users.map(({ volumes }) => volumes[0]!))) {
    const plan = await movePlanOf(client, Name);
    const { Volumes = [] } = plan?.Stays ?? {};
    const [first, ...others] = Volumes.filter(isDirectoryName);
    const named = others.map((other) => ` --with ${other}`).join('');
    const target = plan?.Targets.find(({ ID }) => ID === plan.NodeID)?.Name ?? 'NODE';
    const isPinned = Users.some(({ ServiceID }) => pinned.some(({ ID }) => ID === ServiceID));
    if (!plan?.Stays) ways.add(isPinned ? leavingPinnedNode : `${shoal} node drain ${Node} --move-volumes`);
    else if (plan.Stays.HasFile)
      ways.add(
        `back up ${first} once its tasks have stopped, and restore it with --node (docs/backups.md#restoring)`,
      );
    else if (first) ways.add(`${shoal} volume move ${first} ${target}${named}`);
  }
  return ways;
}

/** Throws when none of the remaining tasks can ever leave the drained node, because waiting would never end. */
export async function requireSomeCanLeave(
  client: ApiClient,
  nodeId: string,
  left: readonly Task[],
): Promise<void> {
  // A task's status explains why it stays on the node only after the leader has noticed the drain.
  if (!left.every(({ DesiredState, Status }) => DesiredState === 'running' && Status.Err)) return;
  const users = (await boundUsers(client, nodeId)).filter(
    ({ staysOnDrain, volumes }) =>
      staysOnDrain && !volumes.some(({ Operation }) => Operation?.Kind === 'move'),
  );
  const stays = (task: Task) =>
    users.some(({ ServiceID, Slot = task.Slot }) => ServiceID === task.ServiceID && Slot === task.Slot);
  if (!left.every(stays)) return;
  throw new ShoalError(
    'failed-precondition',
    `the node is drained, but not empty: ${users.map(userName).join(', ')} can run only there, and shoal.drain=start-first keeps a task running until it has a replacement. Add --move-volumes to move the volumes, or --now to stop the tasks`,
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
      `Warning: these volumes stay recorded on node ${volumes[0]!.Node}, and tasks that use them can't start: ${volumes.map(describe).join(', ')}`,
      `Join that machine to the cluster again. If it is lost or stolen, "${shoal} doctor" shows the ways to continue,`,
      `and "${shoal} volume rm --force NAME" forgets a volume that no service mounts.`,
    ].join('\n'),
  );
}

/** Lists a volume's copies when the user must choose one before the tasks of a service or slot can start. */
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
