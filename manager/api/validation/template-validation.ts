/**
 * Validates the templates that agents expand for each task. If a template could never be expanded, creating its service, config or secret fails, and the
 * error gives the position in the template.
 */

import { swarmError } from '../../../proto/api/http-errors.ts';
import type { ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec } from '../../../proto/objects/objects.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import {
  anyLabels,
  checkTemplate,
  exampleValues,
  type TemplateFunctions,
} from '../../../proto/syntax/template.ts';
import type { View } from '../../model/view.ts';

export type Spec = ServiceSpec | NetworkSpec | SecretSpec | ConfigSpec;

const emptyFunctions = { env: () => '', secret: () => '', config: () => '' };

/** Checks the templates in a service's host name, environment and mounts. Throws ShoalError. */
export function checkSpecTemplates(spec: ServiceSpec): void {
  const values = exampleValues({ Name: spec.Name, Labels: spec.Labels });
  for (const [field, text] of templatesOf(spec))
    attempt(`ContainerSpec.${field}`, text, () => checkTemplate(text, values));
}

function templatesOf(spec: ServiceSpec): (readonly [field: string, text: string])[] {
  const { Hostname = '', Env = [], Mounts = [] } = spec.TaskTemplate.ContainerSpec;
  return [
    ['Hostname', Hostname],
    ...Env.map((entry, index) => [`Env[${index}]`, entry] as const),
    ...Mounts.flatMap(({ Source = '', Target, VolumeOptions }, index) => [
      [`Mounts[${index}].Source`, Source] as const,
      [`Mounts[${index}].Target`, Target] as const,
      ...Object.entries(VolumeOptions?.DriverConfig?.Options ?? {}).map(
        ([name, value]) => [`Mounts[${index}].VolumeOptions.DriverConfig.Options.${name}`, value] as const,
      ),
    ]),
  ];
}

/** Counts the steps for the templates of `specs` until there are more than `most`. */
export function templateSteps(specs: readonly Spec[], most: number, fields = /^/): number {
  const work = { steps: 0 };
  for (const spec of specs) {
    const values = exampleValues({ Name: spec.Name, Labels: spec.Labels });
    const ofData = 'Templating' in spec && spec.Templating ? [['Data', textOf(spec)] as const] : [];
    for (const [field, text] of 'TaskTemplate' in spec ? templatesOf(spec) : ofData) {
      if (work.steps > most) return work.steps;
      try {
        if (fields.test(field)) checkTemplate(text, values, emptyFunctions, work);
      } catch {
        // The other checks report an invalid template.
      }
    }
  }
  return work.steps;
}

function attempt(field: string, text: string, expand: () => void): void {
  if (!text.includes('{{')) return;
  try {
    expand();
  } catch (error) {
    throw swarmError('invalid-argument', `${field}: ${messageOf(error)}`);
  }
}

/** Checks the data of a templated secret or config with example values, because the services that will use it are unknown. */
export function checkDataTemplate(what: 'secret' | 'config', spec: SecretSpec | ConfigSpec): void {
  if (!spec.Templating) return;
  const text = textOf(spec);
  const values = exampleValues({ Name: 'service', Labels: anyLabels });
  attempt(`${what} ${spec.Name}`, text, () => {
    checkTemplate(text, values, emptyFunctions);
  });
}

/** Checks that the templated secrets and configs of a service can be expanded with its fields. */
export function checkDataTemplates(view: View, spec: ServiceSpec): void {
  const { Secrets = [], Configs = [] } = spec.TaskTemplate.ContainerSpec;
  const used = [
    ...Secrets.map((ref) => ({
      what: `secret ${ref.SecretName}`,
      spec: view.get('secret', ref.SecretID)?.Spec,
    })),
    ...Configs.map((ref) => ({
      what: `config ${ref.ConfigName}`,
      spec: view.get('config', ref.ConfigID)?.Spec,
    })),
  ];
  const values = exampleValues({ Name: spec.Name, Labels: spec.Labels });
  // One secret or config may have many targets.
  for (const [data, what] of new Map(used.map((one) => [one.spec, one.what]))) {
    if (!data?.Templating) continue;
    const text = textOf(data);
    attempt(what, text, () => {
      checkTemplate(text, values, functionsOf(spec));
    });
  }
}

function functionsOf(spec: ServiceSpec): TemplateFunctions {
  const { Secrets = [], Configs = [] } = spec.TaskTemplate.ContainerSpec;
  const among = (what: string, targets: readonly (string | undefined)[]) => (target: string) => {
    if (targets.includes(target)) return '';
    throw new Error(`the service has no ${what} with the target ${JSON.stringify(target)}`);
  };
  return {
    env: () => '',
    secret: among(
      'secret',
      Secrets.map((ref) => ref.File?.Name),
    ),
    config: among(
      'config',
      Configs.map((ref) => ref.File?.Name),
    ),
  };
}

function textOf(spec: SecretSpec | ConfigSpec): string {
  return Buffer.from(spec.Data ?? '', 'base64').toString('utf8');
}
