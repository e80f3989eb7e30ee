/** Resolves host names. It avoids getaddrinfo, which has no time limit and shares a small thread pool with the Raft log's writes. */
import { Resolver } from 'node:dns/promises';
import { readFile } from 'node:fs/promises';
import { isIP } from 'node:net';
import { joinHostPort } from '../../proto/syntax/host-port.ts';
import type { NameResolver } from './authority.ts';

const mostAliases = 8;
/** Whoever controls a zone chooses its servers, so the number of queries needs a limit. */
const mostNameServers = 13;
const mostAddresses = 4;

const noRecords = ({ code }: NodeJS.ErrnoException) =>
  code === 'ENOTFOUND' || code === 'ENODATA' ? [] : undefined;

/** `servers` replaces the name servers of /etc/resolv.conf, and `port` is the port of all other name servers. */
export function nameResolver(servers?: readonly string[], port = 53): NameResolver {
  // Each lookup uses a new resolver, which has no cached answers and follows changes of /etc/resolv.conf.
  const newResolver = (address?: string): Resolver => {
    const resolver = new Resolver({ timeout: 1_000, tries: 2 });
    const chosen = address ? [joinHostPort(address, port)] : servers;
    if (chosen) resolver.setServers(chosen);
    return resolver;
  };
  return {
    async addresses(host) {
      const listed = await listedAddresses(host);
      return listed.length > 0 ? listed : addressesOf(newResolver(), host);
    },
    async canonicalName(name, via) {
      let last = name;
      for (let step = 0; step < mostAliases; step++) {
        const [next = ''] = await newResolver(via)
          .resolveCname(last)
          .catch(() => []);
        if (!/^\w[\w.-]*$/.test(next)) break;
        last = next.toLowerCase();
      }
      return last;
    },
    async authoritativeTxt(name, via) {
      const resolver = newResolver(via);
      const ask = async (server: string) => {
        const addresses = ((await addressesOf(resolver, server)) ?? []).slice(0, mostAddresses);
        const answers = await Promise.all(
          addresses.map((one) => newResolver(one).resolveTxt(name).catch(noRecords)),
        );
        return answers.flatMap((records) =>
          records ? { server, values: records.map((parts) => parts.join('')) } : [],
        );
      };
      return (
        await Promise.all((await nameServersOf(resolver, name)).slice(0, mostNameServers).map(ask))
      ).flat();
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

async function addressesOf(resolver: Resolver, host: string): Promise<string[] | undefined> {
  const answers = await Promise.all(
    [resolver.resolve4(host), resolver.resolve6(host)].map((answer) => answer.catch(noRecords)),
  );
  const found = answers.flatMap((addresses) => addresses ?? []);
  return found.length === 0 && answers.includes(undefined) ? undefined : found;
}

async function nameServersOf(resolver: Resolver, name: string): Promise<string[]> {
  for (const parts = name.split('.'); parts.length > 1; parts.shift()) {
    // For a CNAME, the resolver would return the servers of its target.
    if ((await resolver.resolveCname(parts.join('.')).catch(noRecords))?.length) continue;
    const found = await resolver.resolveNs(parts.join('.')).catch(noRecords);
    if (found?.length !== 0) return found ?? [];
  }
  return [];
}

async function listedAddresses(host: string): Promise<string[]> {
  const text = await readFile('/etc/hosts', 'utf8').catch(() => '');
  return text.split('\n').flatMap((line) => {
    const [address = '', ...names] = line.replace(/#.*/, '').trim().toLowerCase().split(/\s+/);
    return names.includes(host) && isIP(address) ? [address] : [];
  });
}
