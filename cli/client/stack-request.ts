/** The request that deploys or plans a stack, and its response. */
import type { CompiledStack } from '../../proto/compose/compose.ts';

export interface DeployAnswer {
  Created: ObjectName[];
  Updated: ObjectName[];
  Removed: ObjectName[];
  Unchanged: ObjectName[];
  Warnings?: string[] | null;
}

export interface ObjectName {
  Kind: string;
  Name: string;
}

export function deployBody(compiled: CompiledStack, prune: boolean) {
  return {
    Source: compiled.source,
    Prune: prune,
    Compiled: {
      Services: compiled.services,
      Networks: compiled.networks,
      Secrets: compiled.secrets,
      Configs: compiled.configs,
      Places: Object.fromEntries(compiled.places),
    },
  };
}
