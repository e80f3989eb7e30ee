/**
 * Derives a container's resolver settings in the same way as the engine. Pure. In: the host's resolv.conf, the engine's configuration, a service's own
 * settings. Out: name servers, search domains and options.
 */
import type { OwnResolvConf } from '../../engine/container-spec.ts';

export interface ResolverSettings {
  readonly nameservers: readonly string[];
  readonly search: readonly string[];
  readonly options: readonly string[];
}

/** The address of the engine's resolver in each container. */
export const engineResolver = '127.0.0.11';
export const resolvConfPath = '/etc/resolv.conf';
const defaultEngineConfig = '/etc/docker/daemon.json';

export function parseResolvConf(text: string): ResolverSettings {
  const lines = text.split('\n').map((line) => line.trim().split(/\s+/));
  const all = (...keys: string[]) =>
    lines.filter(([key = '', value]) => keys.includes(key) && value).map(([, ...values]) => values);
  return {
    nameservers: all('nameserver').map(([address]) => address!),
    search: all('search', 'domain').at(-1) ?? [],
    options: all('options').flat(),
  };
}

/** Returns `base` with each list replaced by the corresponding list from `own`, if that list is not empty. */
export function overridden(base: ResolverSettings, own: Partial<ResolverSettings>): ResolverSettings {
  const chosen = (key: keyof ResolverSettings) => (own[key]?.length ? own[key] : base[key]);
  return { nameservers: chosen('nameservers'), search: chosen('search'), options: chosen('options') };
}

/** Returns the path of the engine's configuration file, given the engine's command line. */
export function engineConfigPath(commandLine: readonly string[]): string {
  return flagValues(commandLine, '--config-file').at(-1) ?? defaultEngineConfig;
}

/** The settings in the engine's command line and configuration file. The engine's API doesn't report them. */
export function engineSettings(commandLine: readonly string[], configText: string): ResolverSettings {
  const config = parsedObject(configText);
  const setting = (flag: string, key: string) => [
    ...flagValues(commandLine, flag),
    ...[config[key]].flat().filter((value) => typeof value === 'string'),
  ];
  return {
    nameservers: setting('--dns', 'dns'),
    search: setting('--dns-search', 'dns-search'),
    options: setting('--dns-opt', 'dns-opts'),
  };
}

function flagValues(commandLine: readonly string[], flag: string): string[] {
  return commandLine
    .flatMap((word, index) => {
      if (word.startsWith(`${flag}=`)) return word.slice(flag.length + 1);
      return commandLine[index - 1] === flag ? word : [];
    })
    .flatMap((value) => value.split(','));
}

/** Returns an empty object when the file is missing or is being edited. */
function parsedObject(text: string): Readonly<Record<string, unknown>> {
  try {
    return { ...JSON.parse(text.replace(/^\uFEFF/, '')) };
  } catch {
    return {};
  }
}

/**
 * Builds a resolv.conf for a container that has the option `ndots`. With that option, the engine's resolver would not forward names without a dot, so
 * service names would not resolve. The agent therefore hides the option from the engine and writes the file itself. Returns undefined when the engine's
 * file works.
 */
export function ownResolvConf({ search, options }: ResolverSettings): OwnResolvConf | undefined {
  if (!options.some((option) => option.startsWith('ndots:'))) return undefined;
  const domains = search.filter((domain) => domain !== '.');
  const lines = [
    `nameserver ${engineResolver}`,
    ...(domains.length > 0 ? [`search ${domains.join(' ')}`] : []),
    `options ${options.join(' ')}`,
  ];
  // Pass a dummy option, which the container never sees, so that the engine does not fall back to the host's options.
  return { target: resolvConfPath, text: `${lines.join('\n')}\n`, engineOptions: ['edns0'] };
}

export function isLoopbackServer(server: string): boolean {
  return /^(?:127\.|::1$)/.test(server);
}
