import assert from 'node:assert/strict';
import { prettyService } from '../../../cli/output/service-summary.ts';
import type { Service } from '../../../proto/objects/objects.ts';

describe('service inspect --pretty', () => {
  it('indents the further lines of a label', () => {
    const Spec = {
      ...{ Name: 'web', Labels: { note: 'one\ntwo\n', next: '1' }, Mode: { Global: {} } },
      TaskTemplate: { ContainerSpec: { Image: 'web' } },
    };
    const text = prettyService({ ID: 's', Spec, Endpoint: {} } as unknown as Service, 0);
    assert.match(text, /\n note=one\n {6}two\n next=1\n/);
  });
});
