/**
 * Tests every swarm operation of the API description in three API versions, with all parameters and filters. Each response must have a type that its
 * version's description allows.
 */
import assert from 'node:assert/strict';
import { describeWithCorpus } from '../../corpus.ts';
import { TestApi } from '../../manager/api/host.ts';
import { Asker } from './asker.ts';
import { exercises } from './exercises.ts';
import { type Recording, readCorpus } from './recording.ts';
import { answerFaults, type Description } from './swagger.ts';

const versions = [41, 47, 51];

/** Lists what must be tested for each swarm operation: the operation itself, its parameters and its filters. */
function usesByOperation({ paths }: Description): string[][] {
  const swarmPaths = Object.keys(paths).filter((path) =>
    /^\/(configs|nodes|secrets|services|swarm|tasks)\b/.test(path),
  );
  return swarmPaths.flatMap((path) =>
    Object.entries(paths[path]!).map(([method, { parameters = [] }]) => {
      const operation = `${method.toUpperCase()} ${path}`;
      const names = parameters
        .filter((parameter) => ['query', 'header'].includes(parameter.in))
        .map(({ name }) => name);
      const filters =
        parameters.find(({ name }) => name === 'filters')?.description?.match(/(?<=^- `)[\w.-]+/gm) ?? [];
      return [
        operation,
        ...names.map((name) => `${operation} ${name}`),
        ...filters.map((filter) => `${operation} filters.${filter}`),
      ];
    }),
  );
}

/** Returns the operation of a recorded request, such as `GET /services/{id}` for a request to /services/0per…. */
function operationOf(request: string): { method: string; path: string } {
  const [method, url] = request.split(' ') as [string, string];
  const path = url
    .replace(/\?.*/, '')
    .replace(/^\/(nodes|services|tasks|secrets|configs|networks)\/[^/]+$/, '/$1/{id}');
  return { method, path };
}

/** These responses are not in the recordings, but a stock engine (20.10.24) responded in the same way. */
const sameOfEngine = ['DELETE /nodes/{id} status 400', 'POST /services/{id}/update .Warnings null'];

describeWithCorpus('conformance: the swarm operations of the API', 'docker-api', (folder) => {
  const operations = usesByOperation(readCorpus<Description>(folder, `swagger-v1.${versions.at(-1)}.json`));

  it('the description lists 30 swarm operations with 35 parameters and 24 filters', () =>
    assert.deepEqual([operations.length, operations.flat().length], [30, 30 + 35 + 24]));

  for (const minor of versions) {
    describe(`in API 1.${minor}`, () => {
      const description = readCorpus<Description>(folder, `swagger-v1.${minor}.json`);
      let api: TestApi;
      let asker: Asker;
      before(async () => {
        api = await TestApi.start();
        asker = new Asker(api, minor, description);
      });
      after(() => api.close());
      for (const [what, exercise] of Object.entries(exercises)) {
        it(`the operations have the expected effect: ${what}`, () => exercise(asker));
      }

      it('the tests use every operation, parameter and filter', () => {
        const unused = operations.flat().filter((use) => !asker.used.has(use));
        assert.deepEqual(unused, []);
      });

      it('responses have only types that the description allows', () => {
        // A real engine sends null for some empty lists and maps, so our API may do the same.
        const real = new Set([
          ...sameOfEngine,
          ...Object.values(readCorpus<Recording>(folder, 'real-swarm.json')).flatMap(
            ({ request, status, body }) => {
              const operation = operationOf(request);
              const faults = answerFaults(description, operation, status, body) ?? [];
              return faults.map(({ path, got }) => `${operation.method} ${operation.path} ${path} ${got}`);
            },
          ),
        ]);
        assert.ok(
          [...real].every((fault) => fault.endsWith(' null') || sameOfEngine.includes(fault)),
          [...real].join('\n'),
        );
        const faults = asker.faults.map(
          ({ operation, path, expected, got }) => [`${operation} ${path} ${got}`, expected] as const,
        );
        const beyond = faults.filter(([fault]) => !real.has(fault));
        assert.deepEqual([...new Set(beyond.map(([fault, expected]) => `${fault}, not ${expected}`))], []);
      });
    });
  }
});

describe('conformance: checking a response against the API description', () => {
  const description: Description = {
    definitions: {
      Thing: { type: 'object', properties: { Names: { type: 'array', items: { type: 'string' } } } },
    },
    paths: { '/things': { get: { responses: { 200: { schema: { $ref: '#/definitions/Thing' } } } } } },
  };
  const operation = { method: 'GET', path: '/things' };

  it('finds a wrong type at any depth, and a response that is not described', () => {
    const faults = (value: unknown) =>
      answerFaults(description, operation, 200, value)?.map(({ path, got }) => [path, got]);
    assert.deepEqual(faults({ Names: ['a'], More: 1 }), []);
    assert.deepEqual(faults({ Names: ['a', 1] }), [['.Names[]', 'integer']]);
    assert.deepEqual(faults({ Names: null }), [['.Names', 'null']]);
    assert.deepEqual(faults([]), [['', 'array']]);
    assert.equal(answerFaults(description, operation, 418, {}), undefined);
  });
});
