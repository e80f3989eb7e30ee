/** Changes the cluster's spec, for the commands of `shoal swarm`. */
import { retryOnConflict } from '../../proto/api/conflict-retry.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import type { Context } from '../client/command-context.ts';

/** Resolves with the spec before the change. */
export function updateSwarm(
  context: Context,
  change: (spec: Cluster['Spec']) => Cluster['Spec'],
  query: Record<string, string> = {},
): Promise<Cluster['Spec']> {
  const client = context.client();
  return retryOnConflict(async () => {
    const cluster = await client.get<Cluster>('/swarm');
    const version = String(cluster.Version.Index);
    await client.post('/swarm/update', change(cluster.Spec), { version, ...query });
    return cluster.Spec;
  });
}
