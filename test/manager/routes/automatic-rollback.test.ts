import assert from 'node:assert/strict';
import { endpointOf } from '../../../proto/networks/published-ports.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { makeSpec } from '../orchestrator/world/objects.ts';
import { World } from '../orchestrator/world/world.ts';

describe('an automatic rollback', () => {
  const cases: [string, Partial<ServiceSpec>, RegExp][] = [
    [
      'route',
      { Labels: { 'shoal.route': 'a.example.com=80' } },
      /because route a\.example\.com already belongs to service other/,
    ],
    [
      'port',
      { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 81 }] } },
      /because port '81' is already in use by service 'other'/,
    ],
  ];
  for (const [what, taken, reason] of cases) {
    it(`pauses when another service now uses a ${what} that the previous spec needs`, () => {
      const spec = makeSpec({ UpdateConfig: { Parallelism: 1, FailureAction: 'rollback' } });
      const world = new World(1).createService('s', spec).run();
      world.updateService('s', (one) => ({ ...one, TaskTemplate: { ContainerSpec: { Image: 'broken' } } }));
      const PreviousSpec = { ...world.service('s').Spec, TaskTemplate: spec.TaskTemplate, ...taken };
      world.createService('other', { ...PreviousSpec, Name: 'other', Mode: { Replicated: { Replicas: 0 } } });
      const other = world.service('other');
      world.apply([
        { op: 'update', kind: 'service', object: { ...world.service('s'), PreviousSpec } },
        { op: 'merge', kind: 'service', id: other.ID, fields: { Endpoint: endpointOf(other) } },
      ]);
      const updated = world
        .settle()
        .active('s')
        .find((task) => world.image(task) === 'broken');
      world.report(updated!.ID, 'rejected').settle();
      const { State, Message = '' } = world.service('s').UpdateStatus ?? {};
      assert.equal(State, 'paused');
      assert.match(Message, reason);
    });
  }
});
