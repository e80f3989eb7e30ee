/** Checks that each key of the Compose specification has an example, and tries the refused examples. test/lab/compose/keys.test.ts runs the others. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { mapValues } from '../../../cli/compose/project/project.ts';
import { describeWithCorpus } from '../../corpus.ts';
import {
  examples,
  invalidFiles,
  keysInManual,
  refusedFiles,
  runningFiles,
} from '../../lab/compose/keys/examples.ts';
import { TestDaemon } from '../clusters/daemon.ts';
import { condaDockerFolder } from './plugin.ts';
import { ProjectFolder, shoalCompose } from './project-folder.ts';

interface Schema {
  readonly $ref?: string;
  readonly oneOf?: readonly Schema[];
  readonly anyOf?: readonly Schema[];
  readonly type?: string | readonly string[];
  readonly enum?: readonly string[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly patternProperties?: Readonly<Record<string, Schema>>;
  readonly additionalProperties?: Schema | boolean;
  readonly items?: Schema;
}

function hasType(value: unknown, type: string): boolean {
  if (type === 'integer') return Number.isInteger(value);
  return type === (value === null ? 'null' : Array.isArray(value) ? 'array' : typeof value);
}

/** Returns each form below `schema` that none of `values` has, such as `services.*.ports[].target as string`. */
function formsWithoutExample(root: Schema, schema: Schema, path: string, values: unknown[]): string[] {
  const below = (part: Schema, at: string, inner: unknown[]) => formsWithoutExample(root, part, at, inner);
  if (schema.$ref) {
    const steps = schema.$ref.split('/').slice(1);
    return below(
      steps.reduce((part, step) => Reflect.get(part, step), root),
      path,
      values,
    );
  }
  const entries = values
    .filter((value) => hasType(value, 'object'))
    .flatMap((map) => Object.entries(map as object));
  const valuesOf = (test: (key: string) => boolean) =>
    entries.filter(([key]) => test(key)).map(([, value]) => value);
  const { properties = {}, patternProperties, additionalProperties: others, items } = schema;
  const patterns = Object.entries({
    ...patternProperties,
    ...(typeof others === 'object' && { '': others }),
  });
  const types = [schema.type ?? []].flat().filter((type) => !values.some((value) => hasType(value, type)));
  const words = (schema.enum ?? []).filter((word) => !values.includes(word));
  return [
    ...[...types, ...words].map((form) => `${path} as ${form}`),
    ...[...(schema.oneOf ?? []), ...(schema.anyOf ?? [])].flatMap((form) => below(form, path, values)),
    ...Object.entries(properties).flatMap(([name, part]) =>
      below(
        part,
        `${path}.${name}`,
        valuesOf((key) => key === name),
      ),
    ),
    ...patterns
      .filter(([pattern]) => pattern !== '^x-')
      .flatMap(([pattern, part]) =>
        below(
          part,
          `${path}.*`,
          valuesOf((key) => new RegExp(pattern).test(key)),
        ),
      ),
    ...(items ? below(items, `${path}[]`, values.filter(Array.isArray).flat()) : []),
  ];
}

describeWithCorpus('the Compose specification', 'compose-spec', (folder) => {
  it('has no key, nested key or form without an example', () => {
    const schema = JSON.parse(readFileSync(join(folder, 'compose-spec.json'), 'utf8'));
    assert.deepEqual(
      formsWithoutExample(schema, schema, '', [...runningFiles, ...refusedFiles, ...invalidFiles]),
      [],
    );
  });
});

describe('the manual’s table of Compose’s keys', () => {
  it('lists exactly the refusals of the examples', () => {
    assert.deepEqual(
      keysInManual('refused'),
      new Set(refusedFiles.flatMap((file) => file['x-refused'] ?? [])),
    );
  });

  it('lists exactly the differences of the examples', () => {
    const keys = Object.values(examples).flatMap((example) => [
      ...Object.values(example['x-differs'] ?? {}).flat(),
      ...(example['x-warns'] ?? []),
      ...(example['x-only-in-cluster']?.keys ?? []),
    ]);
    assert.deepEqual(keysInManual('differs'), new Set(keys));
  });
});

describe('shoal compose up refuses', function () {
  this.timeout(60_000);
  let daemon: TestDaemon;
  let project: ProjectFolder;

  before(async function () {
    if (!existsSync(join(condaDockerFolder, 'docker-compose'))) return this.skip();
    daemon = await TestDaemon.start('node-1');
    await daemon.out('swarm', 'init');
  });
  afterEach(() => project?.remove());
  after(() => daemon?.destroy());

  async function errorOf(file: object): Promise<string> {
    project = new ProjectFolder('refused', { 'compose.yaml': file });
    const env = { PATH: condaDockerFolder };
    const { status, stderr } = await shoalCompose(daemon.socket, project.path, ['up', '--dry-run'], env);
    assert.equal(status, 1, stderr);
    return stderr;
  }

  for (const file of refusedFiles) {
    const keys = file['x-refused'] ?? [];
    it(keys.join(', '), async () => {
      const services = mapValues(file.services, (service) => ({ image: 'web', ...service }));
      const error = await errorOf({ ...file, services });
      assert.doesNotMatch(error, /docker compose can't read|unknown key|doesn't know|in a stack/);
      // The alternative follows the reason, after a colon.
      for (const key of keys) assert.match(error, new RegExp(`\\.${key}\\b\\S*: .+: .+`));
      for (const name of Object.keys(services).filter((one) => one !== 'app' && one !== 'other'))
        assert.match(error, new RegExp(`services\\.${name}\\.`));
    });
  }

  for (const file of invalidFiles) {
    it(`what Compose can't read: ${JSON.stringify(file.services.app)}`, async () => {
      assert.match(await errorOf(file), /docker compose can't read the project/);
    });
  }
});
