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
import type { DataKind } from '../../model/services/config-secret-versions.ts';
import type { View } from '../../model/view.ts';
import { dataKinds, dataReferences } from '../../stack/references.ts';

export type Spec = ServiceSpec | NetworkSpec | SecretSpec | ConfigSpec;

const emptyFunctions = { env: () => '', secret: () => '', config: () => '' };

/** Checks the templates in a service's host name, environment and mounts. Throws ShoalError. */
export function checkSpecTemplates(spec: ServiceSpec): void {
  const values = exampleValues({ Name: spec.Name, Labels: spec.Labels });
  for (const [field, text] of templatesOf(spec)) checkText(`ContainerSpec.${field}`, text, values);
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

function checkText(field: string, ...args: Parameters<typeof checkTemplate>): void {
  const [text] = args;
  if (!text.includes('{{')) return;
  try {
    checkTemplate(...args);
  } catch (error) {
    throw swarmError('invalid-argument', `${field}: ${messageOf(error)}`);
  }
}

/** Checks the data of a templated secret or config with example values, because the services that will use it are unknown. */
export function checkDataTemplate(what: 'secret' | 'config', spec: SecretSpec | ConfigSpec): void {
  if (!spec.Templating) return;
  const values = exampleValues({ Name: 'service', Labels: anyLabels });
  checkText(`${what} ${spec.Name}`, textOf(spec), values, emptyFunctions);
}

/** Checks that the templated secrets and configs of a service can be expanded with its fields. */
export function checkDataTemplates(view: View, spec: ServiceSpec): void {
  const used = dataKinds.flatMap((kind) =>
    dataReferences(spec, kind).map(({ id, name }) => [view.get(kind, id)?.Spec, `${kind} ${name}`] as const),
  );
  const values = exampleValues({ Name: spec.Name, Labels: spec.Labels });
  const functions = functionsOf(spec);
  // One secret or config may have many targets.
  for (const [data, what] of new Map(used)) {
    if (data?.Templating) checkText(what, textOf(data), values, functions);
  }
}

function functionsOf(spec: ServiceSpec): TemplateFunctions {
  const among = (kind: DataKind) => {
    const targets = dataReferences(spec, kind).map(({ file }) => file);
    return (target: string) => {
      if (targets.includes(target)) return '';
      throw new Error(`the service has no ${kind} with the target ${JSON.stringify(target)}`);
    };
  };
  return { env: () => '', secret: among('secret'), config: among('config') };
}

function textOf(spec: SecretSpec | ConfigSpec): string {
  return Buffer.from(spec.Data ?? '', 'base64').toString('utf8');
}
