/** Gives the Swarm one of each thing that a takeover would lose. */
import { waitFor } from '../../lab.ts';
import { boundMs, busybox, type SwarmLab } from './swarm-lab.ts';

/** What a refusal must say about each fault. */
export const faultMessages = [
  /laptop/,
  /(?=.*\boffice\b).*macvlan/,
  /(?=.*scratchpad).*anonymous/,
  /(?=.*orphan).*pull/,
  /--volume archive_data=/,
];

export async function addFaults(lab: SwarmLab): Promise<void> {
  // The workstation is the node that the command doesn't name, so that the command sees both copies of the volume.
  await lab.join(lab.workstation.host, 'worker', '--availability drain');
  await lab.onHosts(
    'docker volume create archive_data; hostname >/var/lib/docker/volumes/archive_data/_data/file',
  );
  const create = 'docker service create -d --with-registry-auth --stop-signal KILL';
  const here = `--constraint node.hostname==${lab.manager.name}`;
  const unpushed = busybox.replace('busybox', 'unpushed');
  await lab.manager.shell(`docker network create -d macvlan --scope swarm office; docker tag ${busybox} ${unpushed}
    ${create} --name printer --replicas 0 --network office ${busybox} sleep 1d
    ${create} --name archive --replicas 0 --mount source=archive_data,target=/data ${busybox} sleep 1d
    ${create} --name scratchpad ${here} --mount target=/data ${busybox} sh -c 'date >/data/file; exec sleep 1d'
    ${create} --name orphan ${here} --no-resolve-image ${unpushed} sleep 1d`);
  await lab.waitForTasks('swarm');
  await lab.manager.shell(`docker rmi -f ${unpushed}`);
}

export async function removeFaults(lab: SwarmLab): Promise<void> {
  await lab.workstation.host.shell('docker swarm leave');
  await lab.manager.shell('docker node rm -f laptop; docker service rm printer archive scratchpad orphan');
  await lab.onHosts('docker volume rm archive_data');
  await waitFor('the faults to be gone', boundMs, async () => {
    return !(await lab.manager.shell('docker ps -aq -f name=scratchpad -f name=orphan'));
  });
  await lab.manager.shell('docker network rm office');
}
