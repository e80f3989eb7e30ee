/** Builds the task that a node runs to load a dump. The task is never stored or scheduled. Pure. */
import { asId, type TaskId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Service, Task } from '../../../proto/objects/objects.ts';
import { jsonWithBytes } from '../../../proto/rpc/wire-values.ts';
import { expand } from '../../../proto/syntax/template.ts';
import { wireFile } from '../../dispatcher/messages/object-messages.ts';
import { wireTask } from '../../dispatcher/messages/task-messages.ts';
import { newMeta } from '../../model/change.ts';
import { slotHostname } from '../../model/services/host-name.ts';
import type { View } from '../../model/view.ts';

/** Returns the `assignment` of a `load-dump` request. Its volume names and its host name contain no templates. */
export function loadAssignment(
  view: View,
  service: Service,
  Slot: number,
  node: ClusterNode,
  id: string,
): string {
  const revision = view.get('revision', service.Private.RevisionID)!;
  const task: Task = {
    ...newMeta(asId<TaskId>(id)),
    ServiceID: service.ID,
    RevisionID: revision.ID,
    Slot,
    NodeID: node.ID,
    Labels: {},
    Status: { Timestamp: service.UpdatedAt, State: 'assigned', Message: '' },
    DesiredState: 'running',
    Private: slotHostname(view, service, { Slot }),
  };
  const { Name, Labels, TaskTemplate } = service.Spec;
  const { Secrets = [], Configs = [], Mounts = [], Hostname = '' } = TaskTemplate.ContainerSpec;
  const values = {
    Service: { ID: service.ID, Name, Labels },
    Node: { ID: node.ID, Hostname: nodeName(node), Platform: { ...node.Description.Platform } },
    Task: { ID: id, Name: `${Name}.${Slot}.${id}`, Slot: String(Slot) },
  };
  const ContainerSpec = {
    ...TaskTemplate.ContainerSpec,
    Hostname: expand(Hostname, values),
    Mounts: Mounts.map((mount) => ({ ...mount, Source: expand(mount.Source ?? '', values) })),
  };
  const Spec = { ...service.Spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } };
  return jsonWithBytes({
    task: wireTask({
      task,
      revision: { ...revision, Spec },
      service,
      cluster: view.cluster(),
      network: () => undefined,
    }),
    secrets: Secrets.flatMap(({ SecretID }) => view.get('secret', SecretID) ?? []).map(wireFile),
    configs: Configs.flatMap(({ ConfigID }) => view.get('config', ConfigID) ?? []).map(wireFile),
  });
}
