import assert from 'node:assert/strict';
import type { Change } from '../../../../manager/model/change.ts';
import { asId } from '../../../../proto/objects/ids.ts';
import { daemonVersionLabel, dataPlaneLabel } from '../../../../proto/objects/node-labels.ts';
import type { Labels, Service } from '../../../../proto/objects/objects.ts';
import { routeLabel } from '../../../../proto/routes/route.ts';
import { overlayLabels, overlayNetwork, overlayNode, overlayService } from '../endpoint-objects.ts';
import { Harness } from './harness.ts';

const [network, service, node] = [overlayNetwork(), overlayService(), overlayNode(1)];

const published: Change = {
  op: 'merge',
  kind: 'network',
  id: network.ID,
  fields: { Spec: { ...network.Spec, Ingress: true } },
};
const stopped = (Labels: Labels = {}): Change => ({
  op: 'merge',
  kind: 'service',
  id: service.ID,
  fields: { IsStopped: true, Spec: { ...service.Spec, Labels } },
});

function labelled(labels: Labels): Change {
  const Engine = { ...node.Description.Engine, Labels: { ...overlayLabels, ...labels } };
  return { op: 'merge', kind: 'node', id: node.ID, fields: { Description: { ...node.Description, Engine } } };
}

function neighbour(alias: string): Change {
  const TaskTemplate = { ...service.Spec.TaskTemplate, Networks: [{ Target: network.ID, Aliases: [alias] }] };
  const object: Service = {
    ...service,
    ID: asId('service2'),
    Spec: { ...service.Spec, Name: 'other', TaskTemplate },
    Endpoint: { ...service.Endpoint, VirtualIPs: [{ NetworkID: network.ID, Addr: '10.1.0.3/24' }] },
  };
  return { op: 'create', kind: 'service', object };
}

describe('the last task of a service', () => {
  const cases: [string, Change[], isDrained: boolean][] = [
    ['is on an overlay network', [neighbour('db')], false],
    ['has a published port, and the service is stopped', [published, stopped()], false],
    ['has a published port that another service may get', [published], true],
    ['has a route', [published, stopped({ [routeLabel]: 'shop.example:80' })], true],
    ['shares a name with another service', [neighbour('WEB')], true],
    ['has an agent of the previous release', [labelled({ [daemonVersionLabel]: '0.6.0' })], true],
    ['is behind a proxy', [labelled({ [dataPlaneLabel]: 'proxy' })], true],
  ];
  for (const [circumstance, changes, isDrained] of cases)
    it(`${isDrained ? 'is drained' : 'stops at once'} if it ${circumstance}`, async () => {
      const bed = new Harness();
      bed.commit(...changes);
      await bed.stopTask('t2');
      await bed.stopTask('t1');
      assert.deepEqual([bed.isWithheld('t2'), bed.isWithheld('t1')], [true, isDrained]);
    });
});
