/** Compiles the top-level networks, secrets and configs of a compose file. */
import type { ConfigSpec, IPAMConfig, NetworkSpec, SecretSpec } from '../../proto/objects/objects.ts';
import { variableIn } from './interpolate.ts';
import type { ComposeNetwork, ComposeSecret } from './schema.ts';
import { present, type Scope, some } from './scope.ts';
import type { Path } from './yaml/yaml-tree.ts';

/** Builds the specs of the stack's own networks. As in Docker, networks that no service uses are not created. */
export function buildNetworkSpecs(scope: Scope): NetworkSpec[] {
  const services = Object.values(scope.file.services ?? {});
  const used = new Set(
    services.flatMap((service) => {
      if (service.network_mode === 'none') return [];
      const names = Object.keys(service.networks ?? {});
      return names.length > 0 ? names : ['default'];
    }),
  );
  const defined = scope.file.networks ?? {};
  const names = [...Object.keys(defined), ...(Object.hasOwn(defined, 'default') ? [] : ['default'])];
  return names.flatMap((key) => {
    const network = defined[key];
    const path: Path = ['networks', key];
    scope.remember('network', scope.nameOf(key, network), network ? path : ['services']);
    if (!used.has(key)) {
      if (network && !network.external?.is) scope.warn(path, 'not created: no service uses it');
      return [];
    }
    return network?.external?.is ? [] : [networkSpecOf(scope, path, key, network ?? {})];
  });
}

function networkSpecOf(scope: Scope, path: Path, key: string, network: ComposeNetwork): NetworkSpec {
  const Name = scope.nameOf(key, network);
  scope.checkName('network', path, Name);
  if (network.driver && network.driver !== 'overlay') {
    const driver = JSON.stringify(network.driver);
    scope.refuse(
      [...path, 'driver'],
      `the networks of a stack have the driver overlay, not ${driver}: leave driver out`,
    );
  }
  if (network.ipam?.options) scope.warn([...path, 'ipam', 'options'], 'ignored: not supported');
  const configs = network.ipam?.config?.map((config) =>
    present<IPAMConfig>({ Subnet: config.subnet, Gateway: config.gateway, IPRange: config.ip_range }),
  );
  return present<NetworkSpec>({
    Name,
    Labels: scope.labels(network.labels),
    DriverConfiguration: present({ Name: network.driver || 'overlay', Options: network.driver_opts }),
    Internal: network.internal,
    Attachable: network.attachable,
    IPv6Enabled: network.enable_ipv6,
    IPAMOptions:
      network.ipam &&
      present({
        Driver: network.ipam.driver ? { Name: network.ipam.driver } : undefined,
        Configs: some(configs),
      }),
  });
}

type DataSpec = SecretSpec & ConfigSpec;

/** `key` is the object's key in the file, and `name` its name in the cluster. */
export type KeepsData = (
  kind: 'secrets' | 'configs',
  key: string,
  name: string,
  object: ComposeSecret,
) => boolean;

/** Builds the specs of the stack's own secrets or configs, including their data. */
export function buildDataSpecs(scope: Scope, kind: 'secrets' | 'configs', keeps?: KeepsData): DataSpec[] {
  return Object.entries<ComposeSecret>(scope.file[kind] ?? {}).flatMap(([key, object]) => {
    const path = [kind, key];
    const name = scope.nameOf(key, object);
    scope.remember(kind.slice(0, -1), name, path);
    if (object.external?.is || keeps?.(kind, key, name, object)) return [];
    scope.checkName(kind === 'secrets' ? 'secret' : 'config', path, name);
    const data = contentOf(scope, path, object);
    const { driver, driver_opts: Options } = object;
    if (data === undefined && driver === undefined) return [];
    return [
      present<DataSpec>({
        Name: name,
        Labels: scope.labels(object.labels),
        Data: Buffer.from(data ?? '').toString('base64'),
        Driver: driver === undefined ? undefined : present({ Name: driver, Options }),
        Templating: object.template_driver ? { Name: object.template_driver } : undefined,
      }),
    ];
  });
}

function contentOf(scope: Scope, path: Path, object: ComposeSecret): Uint8Array | string | undefined {
  const sources = (['file', 'content', 'environment', 'driver'] as const).filter(
    (name) => object[name] !== undefined,
  );
  if (sources.length !== 1) {
    const problem = sources.length === 0 ? 'has no content' : `has ${sources.join(' and ')}`;
    scope.error(path, `${problem}: give one of file, content, environment, or external: true`);
    return undefined;
  }
  if (object.file !== undefined) return scope.read([...path, 'file'], object.file);
  if (object.content !== undefined) return object.content;
  if (object.environment === undefined) return undefined;
  const value = variableIn(scope.client.environment, object.environment);
  if (value === undefined)
    scope.error([...path, 'environment'], `the ${object.environment} variable is not set`);
  return value;
}
