import type { Config__Output as WireConfig } from '../../../proto/generated/docker/swarmkit/v1/Config.ts';
import type { Meta__Output as WireMeta } from '../../../proto/generated/docker/swarmkit/v1/Meta.ts';
import type { Network__Output as WireNetwork } from '../../../proto/generated/docker/swarmkit/v1/Network.ts';
import type { NetworkAttachment__Output as WireAttachment } from '../../../proto/generated/docker/swarmkit/v1/NetworkAttachment.ts';
import type { Secret__Output as WireSecret } from '../../../proto/generated/docker/swarmkit/v1/Secret.ts';
import type { Config, Network, NetworkAttachment, Secret } from '../../../proto/objects/objects.ts';
import { wireTimestamp } from '../../../proto/rpc/wire-values.ts';
import { wireDriver } from './container-spec.ts';

export function wireMeta(object: Pick<Network, 'Version' | 'CreatedAt' | 'UpdatedAt'>): WireMeta {
  return {
    version: { index: String(object.Version.Index) },
    created_at: wireTimestamp(object.CreatedAt),
    updated_at: wireTimestamp(object.UpdatedAt),
  };
}

/** Looks up an attachment's network; returns undefined when the network has been removed. */
export type NetworkOf = (id: Network['ID']) => Network | undefined;

/** Converts a task's or node's attachment, including its whole network. Returns an empty list when the network no longer exists. */
export function wireAttachment(
  attachment: NetworkAttachment,
  networkOf: NetworkOf,
  driverOptions?: Record<string, string>,
): WireAttachment[] {
  const network = networkOf(attachment.NetworkID);
  if (network === undefined) return [];
  return [
    {
      network: wireNetwork(network),
      addresses: [...attachment.Addresses],
      aliases: [...(attachment.Aliases ?? [])],
      ...(driverOptions && { driver_attachment_opts: { ...driverOptions } }),
    },
  ];
}

/** The networks that every engine has, with their drivers. */
const predefinedDrivers: Readonly<Record<string, string>> = { host: 'host', none: 'null', bridge: 'bridge' };

/**
 * Returns the attachment for a predefined network, with the label that makes a stock engine use its local network of that name.
 * Returns an empty list for other networks.
 */
export function wirePredefined(target: string): WireAttachment[] {
  const driver = Object.hasOwn(predefinedDrivers, target) ? predefinedDrivers[target]! : undefined;
  if (driver === undefined) return [];
  const labels = { 'com.docker.swarm.predefined': 'true' };
  return [
    {
      network: {
        id: target,
        spec: { annotations: { name: target, labels }, driver_config: { name: driver, options: {} } },
        driver_state: { name: driver, options: {} },
      },
      addresses: [],
      aliases: [],
    },
  ];
}

function wireNetwork(network: Network): WireNetwork {
  return {
    id: network.ID,
    meta: wireMeta(network),
    spec: {
      annotations: { name: network.Spec.Name, labels: { ...network.Spec.Labels } },
      driver_config: wireDriver(network.Spec.DriverConfiguration),
      ipv6_enabled: network.Spec.IPv6Enabled,
      internal: network.Spec.Internal,
      attachable: network.Spec.Attachable,
      ingress: network.Spec.Ingress,
    },
    driver_state: wireDriver(network.DriverState ?? network.Spec.DriverConfiguration),
    ipam: {
      driver: { name: network.IPAMOptions.Driver.Name || 'default', options: {} },
      configs: network.IPAMOptions.Configs.map((config) => ({
        family: config.Subnet?.includes(':') ? ('IPV6' as const) : ('IPV4' as const),
        subnet: config.Subnet,
        range: config.IPRange,
        gateway: config.Gateway,
      })),
    },
  };
}

/** Converts a secret or config, including its data. A secret must be sent only to nodes with a task that uses it. */
export function wireFile(file: Secret | Config): WireSecret & WireConfig {
  return {
    id: file.ID,
    meta: wireMeta(file),
    spec: {
      annotations: { name: file.Spec.Name, labels: { ...file.Spec.Labels } },
      data: Buffer.from(file.Spec.Data ?? '', 'base64'),
      templating: wireDriver(file.Spec.Templating),
    },
  };
}
