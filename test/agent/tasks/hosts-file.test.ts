import assert from 'node:assert/strict';
import type { Attachment } from '../../../agent/engine/container-spec.ts';
import type { WireTask } from '../../../agent/message-conversion.ts';
import { hostsFile } from '../../../agent/tasks/hosts-file.ts';

type Container = NonNullable<NonNullable<WireTask['spec']>['container']>;

const ingress = { network: { spec: { ingress: true } }, addresses: ['10.0.0.5/24'] };
const front = { network: { spec: {} }, addresses: ['10.0.1.5/24', 'fd00::5/64'] };

function attached(...nameservers: string[]): Attachment {
  return {
    kind: 'networks',
    networks: [{ name: 'any', addresses: [], aliases: [], driverOptions: {}, nameservers }],
  };
}

function fileOf(container: Container, networks = [ingress, front], attachment = attached('10.0.0.2')) {
  return hostsFile({ spec: { container }, networks }, attachment, 'web.example');
}

describe('a task’s hosts file', () => {
  it('lists the extra hosts and then the task’s addresses, except its ingress address', () => {
    const lines = Buffer.from(fileOf({ hosts: ['192.0.2.1 a b'] })!.data)
      .toString()
      .split('\n');
    assert.deepEqual(lines.slice(6), [
      '192.0.2.1\ta',
      '192.0.2.1\tb',
      '10.0.1.5\tweb.example web',
      'fd00::5\tweb.example web',
      '',
    ]);
  });

  it('is writable unless the root file system is read-only', () => {
    assert.equal(fileOf({})?.isWritable, true);
    assert.equal(fileOf({ read_only: true })?.isWritable, false);
  });

  it('is written by the engine unless the task is on both the ingress network and another overlay network', () => {
    assert.equal(fileOf({}, [front]), undefined);
    assert.equal(fileOf({}, [ingress]), undefined);
    assert.equal(fileOf({}, [ingress, front], attached()), undefined);
    assert.equal(fileOf({}, [ingress, front], { kind: 'mode', mode: 'host' }), undefined);
  });

  it('is not written when the service mounts its own hosts file or uses host-gateway', () => {
    assert.equal(fileOf({ mounts: [{ target: '/etc/hosts' }] }), undefined);
    assert.equal(fileOf({ configs: [{ file: { name: 'etc/hosts' } }] }), undefined);
    assert.equal(fileOf({ hosts: ['host-gateway host.docker.internal'] }), undefined);
  });
});
