/** Compares what two clients deploy, field by field. */
import { sameValue } from '../../../proto/objects/spec-normalization.ts';
import type { Outcome } from './clients.ts';

/** A field with each client's value, which is undefined if the client doesn't set the field. */
export interface Difference {
  /** The object that differs, such as `service app_web`, or `files` when one client refuses the files. */
  readonly object: string;
  /** The field's path, such as `TaskTemplate.ContainerSpec.Env`. A list or a health check counts as one field. */
  readonly field: string;
  readonly docker: unknown;
  readonly shoal: unknown;
}

export function differencesOf(docker: Outcome, shoal: Outcome): Difference[] {
  if ('refused' in docker && 'refused' in shoal) return [];
  if ('refused' in docker || 'refused' in shoal) {
    const answer = (outcome: Outcome) => ('refused' in outcome ? `refused: ${outcome.refused.trim()}` : '');
    return [{ object: 'files', field: 'refused', docker: answer(docker), shoal: answer(shoal) }];
  }
  const names = new Set([...Object.keys(docker.objects), ...Object.keys(shoal.objects)]);
  return [...names].flatMap((object) => {
    const found = fieldDifferences(docker.objects[object], shoal.objects[object], '');
    return found.map((one) => ({ object, ...one }));
  });
}

function fieldDifferences(docker: unknown, shoal: unknown, field: string): Omit<Difference, 'object'>[] {
  if (sameValue(docker, shoal)) return [];
  // A client may omit a nested object when it sets none of the object's fields.
  if (field !== '' && docker === undefined && isMap(shoal)) return fieldDifferences({}, shoal, field);
  if (field !== '' && shoal === undefined && isMap(docker)) return fieldDifferences(docker, {}, field);
  if (!isMap(docker) || !isMap(shoal) || field.endsWith('Healthcheck')) return [{ field, docker, shoal }];
  const names = new Set([...Object.keys(docker), ...Object.keys(shoal)]);
  return [...names].flatMap((name) =>
    fieldDifferences(docker[name], shoal[name], `${field}${field === '' ? '' : '.'}${name}`),
  );
}

function isMap(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}
