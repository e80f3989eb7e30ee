/**
 * Restores the engine's iptables chains. The engine creates these chains only when it starts. After a firewall flush (`iptables -X`, `nft flush
 * ruleset`), it can't create networks or publish ports until it restarts. In: an error message from the engine. Out: the missing chains that the message
 * names. The chains are created empty, and the engine adds its own rules.
 */
import type { Log } from '../../../proto/runtime/runtime.ts';
import type { Kernel } from '../kernel/kernel.ts';

interface EngineChain {
  readonly tool: 'iptables' | 'ip6tables';
  readonly table: string;
  readonly name: string;
}

const missingPattern = /No chain\/target\/match|does not exist|Couldn't load target/;
const command = /(ip6?tables) (?:--wait |-w )?(?:-t (\S+) )?-[A-Z] (\S+)(.*)/;
const target = / -[jg] (\S+?)(?=[\s:]|$)/;

/** Returns the engine's chains that `message` reports as missing, or an empty list for other errors. */
export function missingChainsIn(message: string): EngineChain[] {
  if (!missingPattern.test(message)) return [];
  const [, tool, table = 'filter', chain = '', rest = ''] = command.exec(message) ?? [];
  if (tool !== 'iptables' && tool !== 'ip6tables') return [];
  const names = [chain.replace(/:$/, ''), target.exec(rest)?.[1] ?? ''];
  return names.filter((name) => /^DOCKER[\w-]*$/.test(name)).map((name) => ({ tool, table, name }));
}

/**
 * Creates the chains that `message` reports as missing. Returns true if it created any, in which case the engine's request can be
 * retried.
 */
export async function restoreEngineChains(kernel: Kernel, message: string, log: Log): Promise<boolean> {
  let isRestored = false;
  for (const { tool, table, name } of missingChainsIn(message)) {
    try {
      await kernel.run(tool, ['-w', '-t', table, '-N', name]);
      isRestored = true;
      log.warn(
        { tool, table, chain: name },
        'an iptables chain that the engine needs was missing and has been recreated as an empty chain',
      );
    } catch {
      // The chain exists, so the error has a different cause, which the engine's message describes.
    }
  }
  return isRestored;
}
