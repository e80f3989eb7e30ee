/** Lists what would let the services of a replicated volume run on its second node. Pure. */

import type { Remedy } from '../../../proto/api/problems.ts';
import { isClusterImage } from '../../../proto/images/cluster-images.ts';
import { nodeName, nodeReference } from '../../../proto/objects/node.ts';
import { type Service, stackLabel, type Volume } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { runsOnlyOnce } from '../../../proto/options/restarts.ts';
import { hostPathOf, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { restartRemedy } from '../../../proto/problems/remedies.ts';
import { isOfProject } from '../../../proto/syntax/host-directory.ts';
import { shoal, shoalLine } from '../../../proto/syntax/recommended-commands.ts';
import { mountsOf } from '../../../proto/volumes/kept-volumes.ts';
import { fullDiskRemedy, hasFullDisk } from '../../model/full-disk.ts';
import { nodeReferenceById, type View } from '../../model/view.ts';
import { placedSpec } from '../../model/volumes/directories.ts';
import { failedPullOn, startedServices, wantedTasks } from '../../model/volumes/member-images.ts';
import { boundUsersOf, volumesPlacedWith } from '../../model/volumes/users.ts';

export function failoverAdvice(view: View, volume: Volume): Remedy[] {
  const node = view.get('node', volume.Pair?.Secondary);
  const remedies = volumesPlacedWith(view, volume).flatMap((one) =>
    one.Path ? directoryRemedy(view, one) : [],
  );
  if (!node) return remedies;
  if (hasFullDisk(node)) remedies.push(fullDiskRemedy(node));
  if (node.Spec.Availability !== 'active')
    remedies.push({
      Text: 'to make the node active again',
      Command: `${shoal} node update --availability active ${nodeReference(node)}`,
    });
  for (const service of startedServices(view, volume)) {
    const { Name } = service.Spec;
    const { Constraints = [] } = placedSpec(view, service.ID, service.Spec).TaskTemplate.Placement ?? {};
    for (const constraint of Constraints.filter((one) => !matchesConstraints(parseConstraints([one]), node)))
      remedies.push({
        Text: `if ${Name} needs nothing that ${nodeName(node)} lacks, remove its constraint, also from its compose file`,
        Command: shoalLine(['service', 'update', '--constraint-rm', constraint, Name]),
      });
    if (failedPullOn(view, node.ID, service)) remedies.push(imageRemedy(service));
    if (lacksRestarts(view, service)) remedies.push(restartRemedy(service));
  }
  return remedies;
}

export function lacksRestarts(view: View, service: Service): boolean {
  const isNeverRestarted = service.Spec.Mode.Replicated !== undefined && runsOnlyOnce(service.Spec);
  return isNeverRestarted && wantedTasks(view, service).some(({ Status }) => !isTerminal(Status.State));
}

export function imageRemedy({ Spec }: Service): Remedy {
  const [image = ''] = Spec.TaskTemplate.ContainerSpec.Image.split('@');
  if (isClusterImage(image)) return { Text: `build or push the image of ${Spec.Name} again, and deploy it` };
  return {
    Text: `if the registry needs a login, deploy with --with-registry-auth. Otherwise store the image in the cluster from a machine that has it, and deploy ${Spec.Name} with the name that this prints`,
    Command: `${shoal} image push ${image}`,
  };
}

/** The new volume has the directory's name without its hash. */
export function directoryRemedy(view: View, directory: Volume): Remedy {
  const { Name, Labels } = directory.Spec;
  const name = Name.replace(/\.at-[0-9a-f]+$/, '');
  const key = name.replace(`${Labels[stackLabel]}_`, '');
  const copy = `${shoal} volume copy --node ${nodeReferenceById(view, directory.NodeID)} ${Name} ${name}`;
  const services = boundUsersOf(view, Name).map(({ service }) => service);
  if (services.some(({ Spec }) => !isOfProject(Spec.Labels))) {
    const names = services.map(({ Spec }) => Spec.Name).join(' ');
    const updates = services.map((service) => volumeInPlaceOf(service, directory, name));
    const inFile = stackLabel in Labels ? '. Then change the file of its stack likewise' : '';
    return {
      Text: `to replicate ${directory.Path}, copy it into a volume and mount that in its place${inFile}`,
      Command: [`${shoal} service stop ${names}`, copy, ...updates, `${shoal} service start ${names}`].join(
        ' && ',
      ),
    };
  }
  return {
    Text: `to replicate ${directory.Path}, mount the volume ${key} in its place in the compose file, and add it to the file's "volumes". Then stop the project, copy the data and deploy`,
    Command: `${shoal} compose down && ${copy} && ${shoal} compose up -d --volume-copies 2`,
  };
}

/** Returns the command that replaces a service's mounts of the directory, and of paths in it, by mounts of the volume `source`. */
function volumeInPlaceOf(
  { ID, Spec }: Service,
  { Path = '', Spec: { Name } }: Volume,
  source: string,
): string {
  const targets = volumeMountsOf(Spec, ID).flatMap(({ nameIn, target }) =>
    nameIn(1) === Name ? target : [],
  );
  const flags = mountsOf(Spec)
    .filter(({ Target }) => targets.includes(Target))
    .flatMap((mount) => {
      const subpath = hostPathOf(mount)?.slice(Path.length + 1);
      const options = `${subpath ? `,volume-subpath=${subpath}` : ''}${mount.ReadOnly ? ',readonly' : ''}`;
      return ['--mount-add', `source=${source},target=${mount.Target}${options}`];
    });
  return shoalLine(['service', 'update', ...flags, '--volume-copies', '2', Spec.Name]);
}
