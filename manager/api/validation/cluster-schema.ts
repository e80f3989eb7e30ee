/** Schemas of all request bodies except service specs: swarm, nodes, networks, secrets, configs, stacks. */
import * as z from 'zod';
import type { NetworkGrowRequest } from '../../../proto/api/networks.ts';
import type {
  ConfigSpec,
  NetworkSpec,
  NodeSpec,
  SecretSpec,
  SwarmSpec,
} from '../../../proto/objects/objects.ts';
import type { SwarmInitRequest, SwarmJoinRequest } from '../api-host.ts';
import {
  driver,
  duration,
  flag,
  ignored,
  labels,
  map,
  objectId,
  objects,
  oneOf,
  optionalCount,
  optionalObject,
  optionalText,
  readerOf,
  supportedIf,
  text,
  texts,
  unsupported,
} from './fields.ts';

/** A swarm spec in a request: fields that are missing or zero keep their values. */
export interface SwarmSpecChange extends Partial<Omit<SwarmSpec, 'Raft' | 'EncryptionConfig'>> {
  readonly Raft?: Partial<SwarmSpec['Raft']>;
  readonly EncryptionConfig?: { AutoLockManagers?: boolean };
}

export const swarmSpec = z.strictObject({
  Name: optionalText,
  Labels: map,
  Orchestration: optionalObject({ TaskHistoryRetentionLimit: optionalCount }),
  Raft: optionalObject({
    SnapshotInterval: optionalCount,
    KeepOldSnapshots: optionalCount,
    LogEntriesForSlowFollowers: optionalCount,
    ElectionTick: optionalCount,
    HeartbeatTick: optionalCount,
  }),
  Dispatcher: optionalObject({ HeartbeatPeriod: duration }),
  CAConfig: optionalObject({
    NodeCertExpiry: duration,
    ForceRotate: optionalCount,
    ExternalCAs: unsupported('external certificate authorities are not supported by Shoal'),
    SigningCACert: unsupported('a custom certificate authority is not supported by Shoal yet'),
    SigningCAKey: unsupported('a custom certificate authority is not supported by Shoal yet'),
  }),
  TaskDefaults: optionalObject({ LogDriver: driver }),
  EncryptionConfig: optionalObject({ AutoLockManagers: flag }),
  // Join tokens made this field obsolete, but dockerode's examples still send it.
  AcceptancePolicy: ignored,
});

const addresses = { ListenAddr: optionalText, AdvertiseAddr: optionalText, DataPathAddr: optionalText };
const availability = oneOf(['active', 'pause', 'drain']);

const initRequest = z.strictObject({
  ...addresses,
  DataPathPort: optionalCount,
  DefaultAddrPool: texts,
  SubnetSize: optionalCount,
  ForceNewCluster: flag,
  Spec: swarmSpec.optional(),
  AutoLockManagers: flag,
  UnlockKey: optionalText,
  KeptIDs: z
    .strictObject({
      Cluster: objectId,
      Node: objectId,
      OtherNodes: z.array(objectId),
      Ingress: objectId.optional(),
    })
    .optional(),
  Availability: availability,
});

const joinRequest = z.strictObject({
  ...addresses,
  RemoteAddrs: z.array(text).optional().default([]),
  JoinToken: optionalText.default(''),
  NodeID: objectId.optional(),
  Availability: availability,
});

const unlockRequest = z.strictObject({ UnlockKey: optionalText.default('') });

export const nodeSpec = z.strictObject({
  Name: optionalText,
  Labels: labels,
  Role: optionalText.default(''),
  Availability: optionalText.default(''),
});

/** Docker's only templating driver is Go's templates. */
const templating = optionalObject({ Name: oneOf(['golang']), Options: map }).transform((driver) =>
  driver?.Name ? { Name: driver.Name } : undefined,
);

export const secretSpec = z.strictObject({
  Name: optionalText.default(''),
  Labels: labels,
  Data: optionalText,
  Driver: unsupported('secret drivers are not supported by Shoal'),
  Templating: templating,
});

export const configSpec = z.strictObject({
  Name: optionalText.default(''),
  Labels: labels,
  Data: optionalText.default(''),
  Templating: templating,
});

/** Body of POST /networks/create. */
export interface NetworkCreateRequest {
  readonly Name: string;
  readonly Driver: string;
  readonly Scope?: string;
  readonly Internal?: boolean;
  readonly Attachable?: boolean;
  readonly IPAM?: NetworkSpec['IPAMOptions'] & {
    readonly Driver?: string;
    readonly Options?: Record<string, string>;
    readonly Config?: { Subnet?: string; IPRange?: string; Gateway?: string }[];
  };
  readonly EnableIPv6?: boolean;
  readonly Ingress?: boolean;
  readonly Options?: Record<string, string>;
  readonly Labels: Record<string, string>;
}

const auxiliary = unsupported('auxiliary addresses are not supported by Shoal yet; use an IPRange');
const noConfigOnly = unsupported('configuration-only networks are not supported by Shoal');

export const networkCreate = z.strictObject({
  Name: optionalText.default(''),
  CheckDuplicate: flag,
  Driver: optionalText.default(''),
  Scope: oneOf(['swarm', 'global', 'local']),
  EnableIPv4: supportedIf((value) => value !== false, 'networks of the cluster always have IPv4').optional(),
  EnableIPv6: flag,
  IPAM: optionalObject({
    Driver: optionalText,
    Options: map,
    Config: objects({
      Subnet: optionalText,
      IPRange: optionalText,
      Gateway: optionalText,
      AuxiliaryAddresses: auxiliary,
      AuxAddress: auxiliary,
    }),
  }),
  Internal: flag,
  Attachable: flag,
  Ingress: flag,
  ConfigOnly: noConfigOnly,
  ConfigFrom: optionalObject({ Network: noConfigOnly }),
  Options: map,
  Labels: labels,
});

export const networkSpec = z.strictObject({
  Name: optionalText.default(''),
  Labels: labels,
  DriverConfiguration: optionalObject({ Name: optionalText.default('overlay'), Options: map }).default({
    Name: 'overlay',
  }),
  IPv6Enabled: flag,
  Internal: flag,
  Attachable: flag,
  Ingress: flag,
  Scope: oneOf(['swarm']),
  IPAMOptions: optionalObject({
    Driver: driver,
    Configs: objects({ Subnet: optionalText, IPRange: optionalText, Gateway: optionalText }),
  }),
});

const list = z.array(z.unknown()).optional().default([]);

export const stackRequest = z.strictObject({
  Source: text,
  /** `Places` maps `kind name` (such as `network shop_back`) to the object's position in the compose files, for error messages. */
  Compiled: z.strictObject({ Services: list, Networks: list, Secrets: list, Configs: list, Places: map }),
  Prune: flag,
  /** Maps each service's name to the registry credentials for its image, in the format of X-Registry-Auth. */
  Credentials: map,
  RollbackOnFailure: flag,
  /** The volumes whose last backup was made for this deploy. */
  BackedUp: texts,
  /** Makes the deploy an edit of the stored file: its text before the edit, and the services that it compiles to. */
  Original: z.strictObject({ Source: text, Services: list }).optional(),
  Origin: z
    .strictObject({
      Commit: optionalText,
      Branch: optionalText,
      Subject: optionalText,
      IsDirty: flag,
      Message: optionalText,
      IsOfRun: flag,
    })
    .optional(),
  Inputs: z
    .strictObject({
      Repository: z.strictObject({ Remotes: z.array(text).min(1), Path: text }).optional(),
      Variables: texts,
      UnreadVariables: texts,
    })
    .optional(),
});

/** Body of PUT /stacks/{name}. Its specs are read separately. */
export type StackRequest = z.infer<typeof stackRequest>;

export const readSwarmSpec = readerOf<SwarmSpecChange>(swarmSpec, 'Spec');
export const readInit = readerOf<SwarmInitRequest>(initRequest, 'InitRequest');
export const readJoin = readerOf<SwarmJoinRequest>(joinRequest, 'JoinRequest');
export const readUnlock = readerOf<{ UnlockKey: string }>(unlockRequest, 'UnlockRequest');
export const readNodeSpec = readerOf<NodeSpec>(nodeSpec, 'NodeSpec');
export const readSecretSpec = readerOf<SecretSpec>(secretSpec, 'SecretSpec');
export const readConfigSpec = readerOf<ConfigSpec>(configSpec, 'ConfigSpec');
export const readNetworkSpec = readerOf<NetworkSpec>(networkSpec, 'NetworkSpec');
export const readNetworkGrow = readerOf<NetworkGrowRequest>(
  z.strictObject({ Subnets: texts, EnableIPv6: flag }),
  'body',
);
export const readNetworkCreate = readerOf<NetworkCreateRequest>(networkCreate, 'NetworkCreateRequest');
export const readStack = readerOf<StackRequest>(stackRequest, 'Stack');
