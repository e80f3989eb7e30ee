/** Resolves host names. It avoids getaddrinfo, which has no time limit and shares a small thread pool with the Raft log's writes. */
import { Resolver } from 'node:dns/promises';
import { readFile } from 'node:fs/promises';
import { isIP } from 'node:net';
import type { NameResolver } from './authority.ts';

/** `servers` replaces the name servers of /etc/resolv.conf. */
export function nameResolver(servers?: readonly string[]): NameResolver {
  // Each lookup uses a new resolver, which has no cached answers and follows changes of /etc/resolv.conf.
  const newResolver = (): Resolver => {
    const resolver = new Resolver({ timeout: 1_000, tries: 2 });
    if (servers) resolver.setServers(servers);
    return resolver;
  };
  const noRecords = ({ code }: NodeJS.ErrnoException) =>
    code === 'ENOTFOUND' || code === 'ENODATA' ? [] : undefined;
  return {
    async addresses(host) {
      const listed = await listedAddresses(host);
      if (listed.length > 0) return listed;
      const resolver = newResolver();
      const answers = await Promise.all(
        [resolver.resolve4(host), resolver.resolve6(host)].map((answer) => answer.catch(noRecords)),
      );
      const found = answers.flatMap((addresses) => addresses ?? []);
      return found.length === 0 && answers.includes(undefined) ? undefined : found;
    },
    async allowedIssuers(host) {
      const resolver = newResolver();
      for (const parts = host.split('.'); parts.length > 1; parts.shift()) {
        const records = await resolver.resolveCaa(parts.join('.')).catch(noRecords);
        if (records?.length !== 0) return records?.flatMap(({ issue }) => issue ?? []) ?? [];
      }
      return [];
    },
  };
}

async function listedAddresses(host: string): Promise<string[]> {
  const text = await readFile('/etc/hosts', 'utf8').catch(() => '');
  return text.split('\n').flatMap((line) => {
    const [address = '', ...names] = line.replace(/#.*/, '').trim().toLowerCase().split(/\s+/);
    return names.includes(host) && isIP(address) ? [address] : [];
  });
}
