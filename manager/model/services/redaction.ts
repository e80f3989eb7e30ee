/** Redacts the service fields that often contain passwords, for the role `view` and the audit log. */

import type { Driver, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import type { FieldChange, ServiceChangeRecord } from '../../../proto/objects/service.ts';
import { changeLine, fieldChanges, updateLine } from '../../../proto/objects/spec-diff.ts';
import { optionDescriptions } from '../../../proto/options/service-options.ts';

const hidden = '(hidden)';
const commandLabels = optionDescriptions.flatMap(({ label, argument }) =>
  argument === '<command>' ? label : [],
);

/** Returns the text to show instead of the value in NAME=VALUE. */
type Hide = (pair: string) => string;

function redactedOptions(options: Record<string, string>, hide: Hide): Record<string, string> {
  return Object.fromEntries(Object.entries(options).map(([key, value]) => [key, hide(`${key}=${value}`)]));
}

export function redactedDriver({ Name, Options }: Driver, hide: Hide = () => hidden): Driver {
  return { Name, ...(Options && { Options: redactedOptions(Options, hide) }) };
}

/** Hides the values of environment variables and driver options. */
export function redactedSpec(spec: ServiceSpec, hide: Hide = () => hidden): ServiceSpec {
  const { LogDriver, Networks } = spec.TaskTemplate;
  const { PullOptions: _credentials, ...ContainerSpec } = spec.TaskTemplate.ContainerSpec;
  ContainerSpec.Env &&= ContainerSpec.Env.map((pair) => pair.replace(/=.*/s, `=${hide(pair)}`));
  ContainerSpec.Mounts &&= ContainerSpec.Mounts.map((mount) => {
    const config = mount.VolumeOptions?.DriverConfig;
    return config
      ? { ...mount, VolumeOptions: { ...mount.VolumeOptions, DriverConfig: redactedDriver(config, hide) } }
      : mount;
  });
  return {
    ...spec,
    TaskTemplate: {
      ...spec.TaskTemplate,
      ContainerSpec,
      ...(LogDriver && { LogDriver: redactedDriver(LogDriver, hide) }),
      ...(Networks && {
        Networks: Networks.map((one) =>
          one.DriverOpts ? { ...one, DriverOpts: redactedOptions(one.DriverOpts, hide) } : one,
        ),
      }),
    },
  };
}

/** Returns a `hide` function that writes `mark` for values that `other` lacks, so that two redacted specs still differ. */
export function markingDifferences(
  other: ServiceSpec,
  mark: string,
  redact: (spec: ServiceSpec, hide: Hide) => unknown = redactedSpec,
): Hide {
  const known = new Set<string>();
  redact(other, (pair) => {
    known.add(pair);
    return hidden;
  });
  return (pair) => (known.has(pair) ? hidden : mark);
}

export function redactedService(service: Service): Service {
  const { Spec, PreviousSpec, Private } = service;
  return {
    ...service,
    Spec: redactedSpec(Spec),
    ...(PreviousSpec && { PreviousSpec: redactedSpec(PreviousSpec) }),
    Private: { ...Private, History: (Private.History ?? []).map(redactedRecord) },
  };
}

function redactedRecord(record: ServiceChangeRecord): ServiceChangeRecord {
  const Changes = record.Update.Changes.map((change): FieldChange => {
    const { Field, MayBeSecret } = change;
    return MayBeSecret && /\b(Env|LogDriver|Mounts|Networks)\b/.test(Field) ? { Field, MayBeSecret } : change;
  });
  const Update = { ...record.Update, Changes };
  return { ...record, What: updateLine(Update), Update };
}

/** Returns the spec differences for the audit log. A new service is compared with a service that has no settings. */
export function auditedDifferences(before: ServiceSpec | undefined, after: ServiceSpec): string[] {
  const empty = {
    Name: after.Name,
    Labels: {},
    Mode: {},
    TaskTemplate: { ContainerSpec: { Image: '(not set)' } },
  };
  const old = before ?? empty;
  return fieldChanges(
    withoutValues(old, () => hidden),
    withoutValues(after, markingDifferences(old, '(new value)', withoutValues)),
  ).map(changeLine);
}

/** Also hides command lines and third-party labels, because the audit log may be written to an unencrypted file. */
function withoutValues(spec: ServiceSpec, hide: Hide): ServiceSpec {
  const labels = (all: Record<string, string>) =>
    Object.fromEntries(
      Object.entries(all).map(([key, value]) => [
        key,
        /^(shoal|com\.docker)\./.test(key) && !commandLabels.includes(key) ? value : hide(`${key}=${value}`),
      ]),
    );
  const words = (name: string, all: string[]) =>
    all.length === 0 ? all : [hide(`${name}=${JSON.stringify(all)}`)];
  const { TaskTemplate } = redactedSpec(spec, hide);
  const ContainerSpec = { ...TaskTemplate.ContainerSpec };
  const { Healthcheck } = ContainerSpec;
  ContainerSpec.Labels &&= labels(ContainerSpec.Labels);
  ContainerSpec.Command &&= words('Command', ContainerSpec.Command);
  ContainerSpec.Args &&= words('Args', ContainerSpec.Args);
  if (Healthcheck?.Test)
    ContainerSpec.Healthcheck = { ...Healthcheck, Test: words('Test', Healthcheck.Test) };
  return { ...spec, Labels: labels(spec.Labels), TaskTemplate: { ...TaskTemplate, ContainerSpec } };
}
