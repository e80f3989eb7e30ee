import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describeWithCorpus } from '../../corpus.ts';
import { type Declaration, forms, refusedForms } from './forms.ts';

interface Schema {
  readonly properties?: Record<string, Schema>;
  readonly enum?: string[];
}

/** Returns names such as `bind.propagation`, and `type=bind` for each type of mount. */
function keysOfSchema({ properties = {} }: Schema): string[] {
  return Object.entries(properties).flatMap(([key, inner]) => [
    key,
    ...(key === 'type' ? inner.enum!.map((type) => `type=${type}`) : []),
    ...keysOfSchema(inner).map((name) => `${key}.${name}`),
  ]);
}

function keysOfValue(value: unknown): string[] {
  if (typeof value !== 'object' || value === null) return [];
  return Object.entries(value).flatMap(([key, inner]) => [
    key,
    `${key}=${inner}`,
    ...keysOfValue(inner).map((name) => `${key}.${name}`),
  ]);
}

describeWithCorpus('the operator’s forms of data', 'compose-spec', (folder) => {
  const { definitions } = JSON.parse(readFileSync(join(folder, 'compose-spec.json'), 'utf8'));
  const declarations = [
    ...Object.values(forms).map(({ declare }) => declare),
    ...Object.values(refusedForms),
  ].map((declare): Declaration => declare({ name: 'db', path: '/srv/db', share: '/mnt/db' }));
  const unused = (schema: Schema, values: readonly unknown[]) =>
    keysOfSchema(schema).filter((key) => !values.flatMap(keysOfValue).includes(key));

  it('use each key and type of a mount in the Compose specification', () => {
    const mounts = declarations.flatMap(({ service }) => service.volumes ?? []);
    assert.deepEqual(unused(definitions.service.properties.volumes.items.oneOf[1], mounts), []);
  });

  it('use each key of a volume', () => {
    const volumes = declarations.flatMap((declaration) => Object.values(declaration.volumes ?? {}));
    assert.deepEqual(unused(definitions.volume, volumes), []);
  });
});
