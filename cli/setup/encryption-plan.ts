/** Decides whether an upgrade or a takeover turns encryption on, and words that for the plan. Pure. */
import { wireguardPorts } from '../../proto/options/ports.ts';
import { encryptCommand } from '../../proto/problems/remedies.ts';
import { shortList } from '../../proto/syntax/wording.ts';

export interface EncryptionPlan {
  readonly turnsOn: boolean;
  readonly steps: readonly string[];
  readonly notes: readonly string[];
}

export const unchangedEncryption: EncryptionPlan = { turnsOn: false, steps: [], notes: [] };

export function staysUnencrypted(reason: string): string {
  return `traffic between the nodes stays unencrypted, because ${reason}\nTo encrypt it later, run "${encryptCommand}".`;
}

/**
 * `wish` is the value of --encrypt, and `lacking` are the nodes that can't use WireGuard in the kernel. With wireguard-go, a cluster that works today
 * would get much slower, so only a person chooses that.
 */
export function planEncryption(wish: boolean | undefined, lacking: readonly string[]): EncryptionPlan {
  if (wish === false) return unchangedEncryption;
  if (wish === undefined && lacking.length > 0) {
    const reason = `WireGuard in the kernel is not available on ${shortList(lacking)}.`;
    return { ...unchangedEncryption, notes: [staysUnencrypted(reason)] };
  }
  const step = `encrypt the traffic between the nodes, if a test finds ${wireguardPorts.join(',')}/udp open (--encrypt=false declines)`;
  return { turnsOn: true, steps: [step], notes: [] };
}
