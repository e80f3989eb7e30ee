/** Changes the spec of a service or node, starting from its present version. */
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import type { ClusterNode, Service } from '../../../../proto/objects/objects.ts';
import { call } from '../data/api.ts';

/** Resolves with the daemon's warnings. The managers write to the same objects, so conflicts are retried. */
export function changeSpec<T extends Service | ClusterNode>(
  path: string,
  change: (spec: T['Spec']) => void | Promise<void>,
): Promise<string> {
  return retryOnConflict(async () => {
    const { Spec, Version } = await call<T>('GET', path);
    await change(Spec);
    const answer = await call<{ Warnings?: string[] } | undefined>(
      'POST',
      `${path}/update?version=${Version.Index}`,
      Spec,
    );
    return answer?.Warnings?.join('\n') ?? '';
  });
}
