/** Draws the services of a run about `node what-if`. Each has a few of the properties that decide whether it survives the loss of a node. */
import { clusterReference } from '../../../proto/images/cluster-images.ts';
import { type Labels, type Mount, type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import type { Machine } from '../cluster/machine.ts';
import type { SeededRandom } from '../effects/random.ts';

export const keptDigest = `sha256:${'a'.repeat(64)}`;
export const keptImage = clusterReference('kept:1', keptDigest);
/** The registry loses this image after its first pull. */
export const localImage = 'local:1';
export const stack = 'shop';
export const directory = '/srv/files';
const gibibyte = 2 ** 30;

interface Draft {
  readonly Labels: Labels;
  readonly Mounts: Mount[];
  readonly Constraints: string[];
  Image: string;
  Mode: ServiceSpec['Mode'];
  Condition: 'any' | 'none' | 'on-failure';
  MaxReplicas: number;
  MemoryBytes: number;
  EndpointSpec?: NonNullable<ServiceSpec['EndpointSpec']>;
}

/** With `hasScarceImages`, every service has an image that only some nodes can get. */
export function drawServices(
  random: SeededRandom,
  machines: readonly Machine[],
  hasScarceImages: boolean,
): ServiceSpec[] {
  const { integer } = random;
  const oneIn = (count: number) => integer(count) === 0;
  const machine = () => machines[integer(machines.length)]!;
  let hasLargeDatabase = false;
  return Array.from({ length: 2 + integer(4) }, (_, at): ServiceSpec => {
    const Name = `${stack}_s${at}`;
    const draft: Draft = {
      Labels: { [stackLabel]: stack },
      Mounts: [],
      Constraints: [],
      Image: oneIn(5) || hasScarceImages ? [keptImage, localImage][integer(2)]! : 'web:1',
      Mode: { Replicated: { Replicas: 1 } },
      Condition: oneIn(7) ? 'none' : oneIn(5) ? 'on-failure' : 'any',
      MaxReplicas: 0,
      MemoryBytes: 0,
    };
    const { Labels, Mounts, Constraints } = draft;
    const mount = (Source: string) => Mounts.push({ Type: 'volume', Source, Target: `/${Source}` });
    const kinds = {
      single: () => {},
      replicas() {
        draft.Mode = { Replicated: { Replicas: 2 + integer(3) } };
        if (oneIn(3)) draft.MaxReplicas = 1;
      },
      global: () => Object.assign(draft, { Mode: { Global: {} } }),
      job: () => Object.assign(draft, { Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } } }),
      volume: () => mount(`${Name}-data`),
      copies() {
        Labels['shoal.volume.copies'] = '2';
        mount(`${Name}-data`);
        if (oneIn(4)) mount(`${Name}-log`);
      },
      pinned: () => Object.assign(Labels, { 'shoal.volume.sticky': 'true' }),
      directory() {
        Labels[projectServiceLabel] = `s${at}`;
        Mounts.push({ Type: 'bind', Source: `${directory}${at}`, Target: '/files' });
      },
    };
    const names = [...Object.keys(kinds), 'single', 'single', 'replicas', 'copies', 'copies'];
    const kind = names[integer(names.length)] as keyof typeof kinds;
    kinds[kind]();
    if (kind === 'directory') Constraints.push(`node.id==${machine().nodeId}`);
    else if (oneIn(4))
      Constraints.push(['node.labels.disk==ssd', `node.hostname==${machine().name}`][integer(2)]!);
    const policy = [{ 'shoal.partition': 'never' }, { 'shoal.partition': 'wait:3s' }][integer(12)];
    const fence = oneIn(12) ? { 'shoal.partition.stop-on-isolation': 'after:5s' } : undefined;
    const dependency = at > 0 && oneIn(4) ? { 'shoal.depends-on': `s${integer(at)}` } : undefined;
    Object.assign(Labels, policy, fence, dependency);
    if (oneIn(5) && kind !== 'job') Labels['shoal.route'] = `s${at}.example.com=80`;
    else if (oneIn(8)) draft.EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 8000 + at }] };
    // Tasks that start late would race for the last memory, and not even two real losses would have the same result.
    const isLate = policy || fence || draft.Image !== 'web:1' || (kind === 'copies' && hasLargeDatabase);
    if (!isLate && oneIn(2)) {
      draft.MemoryBytes = (5 + integer(6)) * gibibyte;
      hasLargeDatabase ||= kind === 'copies';
    }
    return specOf(Name, draft);
  });
}

function specOf(Name: string, draft: Draft): ServiceSpec {
  const { Labels, Mounts, Constraints, Image, Mode, Condition, MaxReplicas, MemoryBytes, EndpointSpec } =
    draft;
  return {
    Name,
    Labels,
    Mode,
    ...(EndpointSpec && { EndpointSpec }),
    TaskTemplate: {
      ContainerSpec: { Image, Mounts, StopGracePeriod: 2e8 },
      RestartPolicy: { Condition, Delay: 2e8 },
      Placement: { Constraints, MaxReplicas },
      Resources: { Reservations: { MemoryBytes } },
    },
  };
}
