/** What the API passes to manager/what-if/. */
import type { NodeId } from '../../proto/objects/ids.ts';
import type { Service } from '../../proto/objects/objects.ts';

export interface WhatIfQuestion {
  /** The nodes to lose, each on its own. An empty list means all nodes. */
  readonly nodeIds: readonly NodeId[];
  /** Selects the services of the answer. The others still compete for the nodes. */
  readonly isShown: (service: Service) => boolean;
  readonly probes: HostProbes;
  readonly signal: AbortSignal;
}

/** Asks what the store doesn't know. These calls change nothing, and never reject. */
export interface HostProbes {
  /** Whether the node's engine has the image; undefined if the node can't be asked. */
  hasImage(nodeId: NodeId, image: string): Promise<boolean | undefined>;
  /** Asks the image's registry. `refusal` says why a pull would fail, and `doubt` why that can't be told. */
  askRegistry(image: string, registryAuth: string | undefined): Promise<{ refusal?: string; doubt?: string }>;
  /** Returns the managers that have all layers of an image that the cluster keeps. */
  managersWith(image: string): Promise<readonly NodeId[]>;
  /** Whether keepalived works on a candidate for an entry address; undefined if the node can't be asked. */
  hasKeepalived(nodeId: NodeId): Promise<boolean | undefined>;
}
