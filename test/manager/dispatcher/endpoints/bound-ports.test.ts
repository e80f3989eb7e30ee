/** Tests how ports that are bound to one address are sent to agents. An older agent must never open such a port on all addresses. */
import assert from 'node:assert/strict';
import { AssignmentSet } from '../../../../manager/dispatcher/assignments.ts';
import { buildServiceState } from '../../../../manager/dispatcher/endpoints/endpoint-state.ts';
import { portAddressesLabel } from '../../../../proto/networks/port-addresses.ts';
import { makeRevision, TestBed } from '../cluster.ts';
import { overlayNetwork, overlayNode, overlayService, overlayTask } from '../endpoint-objects.ts';

function cluster() {
  const Ports = [80, 90].map((TargetPort) => ({ TargetPort, PublishedPort: TargetPort + 1 }));
  const [service, network, node] = [overlayService(), overlayNetwork(), overlayNode(1)];
  const Spec = {
    ...service.Spec,
    Labels: { [portAddressesLabel]: '127.0.0.1:81:80' },
    EndpointSpec: { Ports },
  };
  const bed = new TestBed();
  bed.commit(
    { op: 'create', kind: 'network', object: { ...network, Spec: { ...network.Spec, Ingress: true } } },
    { op: 'create', kind: 'revision', object: { ...makeRevision('revision1'), Spec } },
    { op: 'create', kind: 'service', object: { ...service, Spec, Endpoint: { ...service.Endpoint, Ports } } },
    { op: 'create', kind: 'node', object: node },
    { op: 'create', kind: 'task', object: overlayTask('t1', 'n1', '10.1.0.11') },
  );
  return { store: bed.store, service, node };
}

describe('dispatcher: a published port that is bound to one host address', () => {
  it('is omitted from the list of ports for all addresses, and from the ports that a proxy uses to reach the task', () => {
    const { store, service } = cluster();
    const state = buildServiceState(store, service.ID);
    assert.deepEqual(state?.ports, [{ name: '', protocol: 'tcp', target_port: 90, published_port: 91 }]);
    assert.deepEqual(state.bound_ports, [
      { name: '', protocol: 'tcp', target_port: 80, published_port: 81, address: '127.0.0.1' },
    ]);
    assert.deepEqual(state.endpoints?.[0]?.host_ports, { 90: 91 });
  });

  it('is included in the task', () => {
    const { store, node } = cluster();
    const { endpoint } = new AssignmentSet(node.ID).complete(store).changes?.[0]?.assignment?.task ?? {};
    for (const ports of [endpoint?.ports, endpoint?.spec?.ports])
      assert.deepEqual(
        ports?.map((port) => port.published_port),
        [81, 91],
      );
  });
});
