/**
 * The one rule for which values of a spec may be passwords. In: a spec. Out: that spec with these values hidden. The role `view`, the audit log,
 * plans and histories all follow it. Pure.
 */
import type { Driver, Labels, ServiceSpec, SwarmSpec } from './objects.ts';

export const hidden = '(hidden)';

/** Returns the text to show instead of a value. `name` is that of its variable, option, label or field. */
export type Hide = (name: string, value: string | readonly string[]) => string;

export interface Hiding {
  readonly hide?: Hide;
  /** Proxies and monitoring find services by their labels, so the role `view` gets the labels that are not commands. */
  readonly keepsLabels?: boolean;
}

const commandLabels = ['shoal.backup.dump', 'shoal.backup.load', 'shoal.hooks', 'shoal.acme.dns.command'];
const knownLabel = /^(shoal|com\.docker)\./;
/** The first word of a health check says what kind it is. */
const checkKinds = ['NONE', 'CMD', 'CMD-SHELL'];

/** Hides variables, commands, health checks, driver options and labels, and removes the registry credentials. */
export function serviceWithoutSecrets(spec: ServiceSpec, hiding: Hiding = {}): ServiceSpec {
  const { hide = () => hidden } = hiding;
  const words = (name: string, all: readonly string[]) => (all.length === 0 ? [] : [hide(name, all)]);
  const { LogDriver, Networks } = spec.TaskTemplate;
  const { PullOptions: _credentials, ...ContainerSpec } = spec.TaskTemplate.ContainerSpec;
  ContainerSpec.Env &&= ContainerSpec.Env.map((pair) => variableWithoutValue(pair, hide));
  ContainerSpec.Labels &&= hiddenLabels(ContainerSpec.Labels, hiding);
  ContainerSpec.Command &&= words('Command', ContainerSpec.Command);
  ContainerSpec.Args &&= words('Args', ContainerSpec.Args);
  const test = ContainerSpec.Healthcheck?.Test;
  if (test) {
    const kind = checkKinds.filter((word) => word === test[0]);
    const Test = [...kind, ...words('Test', test.slice(kind.length))];
    ContainerSpec.Healthcheck = { ...ContainerSpec.Healthcheck, Test };
  }
  ContainerSpec.Mounts &&= ContainerSpec.Mounts.map((mount) => {
    const config = mount.VolumeOptions?.DriverConfig;
    return config
      ? { ...mount, VolumeOptions: { ...mount.VolumeOptions, DriverConfig: hiddenDriver(config, hide) } }
      : mount;
  });
  const TaskTemplate = { ...spec.TaskTemplate, ContainerSpec };
  if (LogDriver) TaskTemplate.LogDriver = hiddenDriver(LogDriver, hide);
  if (Networks)
    TaskTemplate.Networks = Networks.map((network) =>
      network.DriverOpts ? { ...network, DriverOpts: hiddenValues(network.DriverOpts, hide) } : network,
    );
  return { ...spec, Labels: hiddenLabels(spec.Labels, hiding), TaskTemplate };
}

/** Hides the default log driver's options and the DNS hook's command. */
export function clusterWithoutSecrets(spec: SwarmSpec, hiding: Hiding = {}): SwarmSpec {
  const { hide = () => hidden } = hiding;
  const { LogDriver } = spec.TaskDefaults;
  return {
    ...spec,
    Labels: hiddenLabels(spec.Labels, hiding),
    ...(LogDriver && { TaskDefaults: { LogDriver: hiddenDriver(LogDriver, hide) } }),
  };
}

export function variableWithoutValue(pair: string, hide: Hide = () => hidden): string {
  return pair.replace(
    /^([^=]*)=(.*)/s,
    (_pair, name: string, value: string) => `${name}=${hide(name, value)}`,
  );
}

/** Returns a `hide` that writes `mark` for the values that `visitOther` doesn't meet, so that two specs without secrets still differ. */
export function markingDifferences(visitOther: (hiding: Hiding) => unknown, mark: string): Hide {
  const known = new Set<string>();
  visitOther({
    hide(...named) {
      known.add(JSON.stringify(named));
      return hidden;
    },
  });
  return (...named) => (known.has(JSON.stringify(named)) ? hidden : mark);
}

/** For sentences that would be useless without any driver option, such as an engine's error about a mount. `option` is `NAME=VALUE`. */
export function looksSecret(option: string): boolean {
  return /pass|secret|token|key|:[^/]*@/i.test(option);
}

/** Hiding shorter texts would garble a sentence. */
const shortestHidden = 5;

/**
 * Hides what an engine's error repeats from the spec: driver options that look secret, and a word of a command that is more than a program's
 * name, as in `exec: "PGPASSWORD=x": not found`.
 */
export function withoutValuesOf({ TaskTemplate, ...rest }: ServiceSpec, error: string): string {
  const texts: string[] = [];
  const collect: Hide = (name, value) => {
    if (typeof value !== 'string') texts.push(...value.filter((word) => /[\s=@]/.test(word)));
    else if (looksSecret(`${name}=${value}`)) texts.push(value, ...value.split(',').filter(looksSecret));
    return hidden;
  };
  // Engines don't repeat variables. Hiding a weak password such as `postgres` in an image's name would give it away.
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Env: [] };
  const spec = { ...rest, TaskTemplate: { ...TaskTemplate, ContainerSpec } };
  serviceWithoutSecrets(spec, { hide: collect, keepsLabels: true });
  return texts
    .filter(({ length }) => length >= shortestHidden)
    .flatMap((text) => [text, JSON.stringify(text).slice(1, -1)])
    .sort((left, right) => right.length - left.length)
    .reduce((shown, text) => shown.replaceAll(text, hidden), error);
}

function hiddenLabels(labels: Labels, { hide = () => hidden, keepsLabels }: Hiding): Labels {
  const isShown = (name: string) => !commandLabels.includes(name) && (keepsLabels || knownLabel.test(name));
  return hiddenValues(labels, (name, value) => (isShown(name) ? String(value) : hide(name, value)));
}

function hiddenDriver({ Name, Options }: Driver, hide: Hide): Driver {
  return { Name, ...(Options && { Options: hiddenValues(Options, hide) }) };
}

function hiddenValues(values: Labels, hide: Hide): Labels {
  return Object.fromEntries(Object.entries(values).map(([name, value]) => [name, hide(name, value)]));
}
