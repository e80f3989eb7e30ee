import assert from 'node:assert/strict';
import { compareSpecs } from '../../../../manager/model/services/dirty-task.ts';
import { ipv4OnlyLabel } from '../../../../proto/networks/port-addresses.ts';
import type { ServiceSpec } from '../../../../proto/objects/objects.ts';
import { makeSpec } from '../../orchestrator/world/objects.ts';

describe('the effect of a new spec on a task', () => {
  const base = makeSpec();
  const cases: [string, ServiceSpec, 'none' | 'placement' | 'container'][] = [
    ['nothing', makeSpec(), 'none'],
    ['replicas and labels', makeSpec({ Labels: { a: 'b' }, Mode: { Replicated: { Replicas: 5 } } }), 'none'],
    [
      'defaults spelled out',
      makeSpec({
        EndpointSpec: { Mode: 'vip' },
        TaskTemplate: {
          Runtime: 'container',
          ForceUpdate: 0,
          ContainerSpec: { Isolation: 'default', Env: [] },
          RestartPolicy: { Condition: 'any', MaxAttempts: 0 },
        },
      }),
      'none',
    ],
    [
      'a constraint',
      makeSpec({ TaskTemplate: { Placement: { Constraints: ['node.role==worker'] } } }),
      'placement',
    ],
    ['the image', makeSpec({ TaskTemplate: { ContainerSpec: { Image: 'web:2' } } }), 'container'],
    ['a forced update', makeSpec({ TaskTemplate: { ForceUpdate: 1 } }), 'container'],
    ['a port', makeSpec({ EndpointSpec: { Ports: [{ TargetPort: 80, PublishMode: 'host' }] } }), 'container'],
    [
      'an empty label of the container',
      makeSpec({ TaskTemplate: { ContainerSpec: { Labels: { a: '' } } } }),
      'container',
    ],
  ];
  for (const [name, spec, expected] of cases) {
    it(`${name}: ${expected}`, () => assert.equal(compareSpecs(base, spec), expected));
  }

  for (const [PublishMode, expected] of [
    ['ingress', 'none'],
    ['host', 'container'],
  ] as const) {
    it(`closing a port in ${PublishMode} mode for IPv6: ${expected}`, () => {
      const open = makeSpec({
        EndpointSpec: { Ports: [{ PublishedPort: 81, TargetPort: 80, PublishMode }] },
      });
      assert.equal(
        compareSpecs(open, { ...open, Labels: { [ipv4OnlyLabel]: '0.0.0.0:81:80/tcp' } }),
        expected,
      );
    });
  }
});
