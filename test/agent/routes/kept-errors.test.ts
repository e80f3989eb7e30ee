import assert from 'node:assert/strict';
import { KeptErrors, maxErrors, maxErrorsPerGroup, maxGroups } from '../../../agent/routes/kept-errors.ts';
import type { NodeRouteRequest } from '../../../proto/api/routes.ts';

describe('the kept errors of routes', () => {
  let errors: KeptErrors;
  let second: number;
  beforeEach(() => {
    errors = new KeptErrors({ groups: [], completeSinceMicros: 0 });
    second = 0;
  });

  /** Adds an error each second. Only names that end with .test have routes. */
  function add(count: number, fields: (index: number) => Partial<NodeRouteRequest>): void {
    const added = Array.from({ length: count }, (_, index) => {
      const request = { Host: 'a.test', ServiceID: 's', Status: 500, ...fields(index) } as NodeRouteRequest;
      return { id: String(++second), endMicros: second * 1e6, isError: true, request };
    });
    errors.add(added, (host) => (host.endsWith('.test') ? host : ''));
  }
  const secondsOf = (Path: string) =>
    errors.all.filter(({ request }) => request.Path === Path).map(({ endMicros }) => endMicros / 1e6);
  const completeSince = (name: string) =>
    errors.completeSinceMicros(
      ({ site, serviceId, isServerError }) => site === name && serviceId === 's' && isServerError,
    ) / 1e6;

  const floods: Record<string, (index: number) => Partial<NodeRouteRequest>> = {
    'another host name': () => ({ Host: 'b.test' }),
    'invented host names': (index) => ({ Host: `n${index}.invalid`, ServiceID: '' }),
    'another service of the host name': () => ({ ServiceID: 'other' }),
    'visitors who leave': () => ({ Status: 0 }),
    'many routes': (index) => ({ Host: `n${index % 40}.test` }),
  };
  for (const [cause, fields] of Object.entries(floods)) {
    it(`keeps a burst through a flood from ${cause}`, () => {
      add(200, () => ({ Path: '/burst' }));
      add(2 * maxErrors, fields);
      assert.deepEqual([secondsOf('/burst').length, completeSince('a.test')], [200, 0]);
      assert.ok(errors.all.length <= 1.1 * maxErrors);
    });
  }

  it('keeps the first error of each older burst, and says since when nothing was dropped', () => {
    add(50, () => ({ Path: '/old' }));
    second = 10_000;
    add(maxErrorsPerGroup + 50, () => ({ Path: '/new' }));
    add(1, () => ({ Path: '/new' }));
    assert.deepEqual([secondsOf('/old'), secondsOf('/new').slice(0, 2)], [[1], [10_001, 10_052]]);
    assert.equal(completeSince('a.test'), 10_052);
  });

  it('forgets the services that have been quiet longest', () => {
    add(maxGroups + 2, (index) => ({ ServiceID: String(index) }));
    assert.deepEqual([errors.all.length, errors.all[0]!.id, completeSince('b.test')], [maxGroups, '3', 2]);
  });
});
