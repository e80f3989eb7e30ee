/** Creates, compares and rotates the cluster's join tokens. */
import { createHash, timingSafeEqual } from 'node:crypto';
import type { Cluster, NodeRole } from '../../proto/objects/objects.ts';
import { rootDigestOf } from '../../proto/pki/certificate.ts';
import { formatJoinToken, newTokenSecret, newUnlockKey } from '../../proto/pki/credentials.ts';
import type { Random } from '../../proto/runtime/runtime.ts';

/** Creates a token for joining a cluster whose root is `trustRootPem`. */
function newJoinToken(trustRootPem: string, random: Random): string {
  return formatJoinToken({ rootDigest: rootDigestOf(trustRootPem), secret: newTokenSecret(random) });
}

export function newJoinTokens(trustRootPem: string, random: Random): Cluster['JoinTokens'] {
  return { Worker: newJoinToken(trustRootPem, random), Manager: newJoinToken(trustRootPem, random) };
}

/** Returns the role that `token` grants, or undefined for an invalid token. Runs in constant time. */
export function roleOfToken(tokens: Cluster['JoinTokens'], token: string): NodeRole | undefined {
  const isWorker = isSame(tokens.Worker, token);
  const isManager = isSame(tokens.Manager, token);
  if (isManager) return 'manager';
  return isWorker ? 'worker' : undefined;
}

/** Compares digests, so that the comparison's timing reveals neither the content nor the length of a token. */
function isSame(left: string, right: string): boolean {
  const digest = (text: string) => createHash('sha256').update(text).digest();
  return timingSafeEqual(digest(left), digest(right));
}

/** Returns the cluster with new values for the secrets selected in `what`. The unlock key is replaced only if autolock is on. */
export function withRotated(
  cluster: Cluster,
  what: { readonly worker: boolean; readonly manager: boolean; readonly unlockKey: boolean },
  random: Random,
): Cluster {
  const root = cluster.TLSInfo.TrustRoot;
  const isLocking = cluster.Spec.EncryptionConfig.AutoLockManagers;
  return {
    ...cluster,
    JoinTokens: {
      Worker: what.worker ? newJoinToken(root, random) : cluster.JoinTokens.Worker,
      Manager: what.manager ? newJoinToken(root, random) : cluster.JoinTokens.Manager,
    },
    Private:
      what.unlockKey && isLocking ? { ...cluster.Private, UnlockKey: newUnlockKey(random) } : cluster.Private,
  };
}
