/** Decides whether a task's node would get its image while another node is lost. */
import type { Obstacle } from '../../proto/api/what-if.ts';
import { clusterNameOf, isClusterImage } from '../../proto/images/cluster-images.ts';
import { hasLogin, isAccessRefused, loginExpiry } from '../../proto/images/logins.ts';
import { registryOf } from '../../proto/images/references.ts';
import { withoutDigest } from '../../proto/images/resolution.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { ClusterNode, Task } from '../../proto/objects/objects.ts';
import { shoalLine } from '../../proto/syntax/recommended-commands.ts';
import { withCurrentCredentials } from '../model/services/pull-credentials.ts';
import type { View } from '../model/view.ts';
import { imageOn } from '../model/volumes/member-images.ts';
import type { HostProbes } from '../model/what-if-question.ts';

export interface ImageVerdict {
  readonly obstacle?: Obstacle;
  /** Whether the task waits for the image, instead of failing. */
  readonly isAwaited?: true;
  /** Why it can't be told whether the node gets the image. */
  readonly doubt?: string;
}

export async function imageVerdict(
  probes: HostProbes,
  lost: ClusterNode,
  view: View,
  task: Task,
): Promise<ImageVerdict> {
  const [service, revision] = [view.get('service', task.ServiceID), view.get('revision', task.RevisionID)];
  if (!service || !revision) return {};
  const { Image, PullOptions } = withCurrentCredentials(service, revision.Spec).TaskTemplate.ContainerSpec;
  const isPresent = await probes.hasImage(task.NodeID!, Image);
  if (isPresent) return {};
  if (isClusterImage(Image)) {
    const managers = await probes.managersWith(Image);
    return managers.some((id) => id !== lost.ID) ? {} : { obstacle: lostLayers(Image), isAwaited: true };
  }
  const name = withoutDigest(Image);
  // The nodes of a replicated volume have already tried to pull its services' images.
  const failure = imageOn(view, task.NodeID, service)?.Error;
  const login = PullOptions?.RegistryAuth;
  const { refusal, doubt } = failure
    ? { refusal: failure, doubt: undefined }
    : await askAsNode(probes, Image, login);
  if (refusal && isPresent === false) {
    const push = shoalLine(['image', 'push', name]);
    const update = shoalLine(['service', 'update', '--image', name, service.Spec.Name]);
    const Text = 'to keep the image in the cluster, run where Docker has it';
    const Reason = `the node that would run it lacks image ${name}, and can't pull it: ${refusal}`;
    const Advice = [{ Text, Command: `${push} && ${update}` }];
    if (hasLogin(login) && isAccessRefused(refusal))
      Advice.unshift({
        Text: 'if the stored login has expired, log in to the registry again and run',
        Command: shoalLine(['service', 'update', '--with-registry-auth', service.Spec.Name]),
      });
    return { obstacle: { Cause: 'image', Reason, Advice } };
  }
  if (refusal) return { doubt: `image ${name} can't be pulled, and its new node can't be asked for a copy` };
  const why = isOnHost(registryOf(Image), lost) ? 'the registry may be on the lost node' : doubt;
  return why ? { doubt: `its new node must pull image ${name}, which may fail: ${why}` } : {};
}

/** Like a node, continues without a login that is refused. A login that will expire is a doubt, unless the image is known to be public. */
async function askAsNode(
  probes: HostProbes,
  image: string,
  login: string | undefined,
): ReturnType<HostProbes['askRegistry']> {
  const answer = await probes.askRegistry(image, login);
  const expiry = loginExpiry(login);
  const needsOtherWay = answer.refusal ? hasLogin(login) && isAccessRefused(answer.refusal) : expiry;
  if (!needsOtherWay) return answer;
  const anonymous = await probes.askRegistry(image, undefined);
  if (!anonymous.refusal && !anonymous.doubt) return {};
  if (answer.refusal) return answer;
  return { doubt: `the stored login for ${registryOf(image)} expires ${expiry}` };
}

function lostLayers(image: string): Obstacle {
  const name = clusterNameOf(image) ?? image;
  const Text = 'to give the other managers its layers, run where Docker has the image';
  return {
    Cause: 'image',
    Reason: `no other manager has all layers of image ${name}`,
    Advice: [{ Text, Command: shoalLine(['image', 'push', name]) }],
  };
}

/** A registry on loopback is a published port, whose service may run on any node. */
function isOnHost(registry: string, node: ClusterNode): boolean {
  return [nodeName(node), node.Status.Addr, 'localhost', '127.0.0.1'].includes(registry.replace(/:\d+$/, ''));
}
