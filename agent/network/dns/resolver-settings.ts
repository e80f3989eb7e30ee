/**
 * The resolver settings of a container, as the engine derives them. Pure. In: the host's resolv.conf, the engine's
 * configuration, a service's own settings. Out: name servers, search domains and options.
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

/** `base` with each list that `own` has in place of its own. */
export function overridden(base: ResolverSettings, own: Partial<ResolverSettings>): ResolverSettings {
  const chosen = (key: keyof ResolverSettings) => (own[key]?.length ? own[key] : base[key]);
  return { nameservers: chosen('nameservers'), search: chosen('search'), options: chosen('options') };
}

/** The path of the configuration file of an engine with this command line. */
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

/** Empty for a file that is missing or is being edited. */
function parsedObject(text: string): Readonly<Record<string, unknown>> {
  try {
    return { ...JSON.parse(text.replace(/^\uFEFF/, '')) };
  } catch {
    return {};
  }
}

/**
 * When the engine knows of the option `ndots`, its resolver forwards no name without a dot, so services would not be
 * found. Such a container gets the file that the engine would have written from the agent. Undefined: the engine's file
 * will do.
 */
export function ownResolvConf({ search, options }: ResolverSettings): OwnResolvConf | undefined {
  if (!options.some((option) => option.startsWith('ndots:'))) return undefined;
  const domains = search.filter((domain) => domain !== '.');
  const lines = [
    `nameserver ${engineResolver}`,
    ...(domains.length > 0 ? [`search ${domains.join(' ')}`] : []),
    `options ${options.join(' ')}`,
  ];
  // Any option will do that keeps the engine from using those of the host; the container never sees it.
  return { target: resolvConfPath, text: `${lines.join('\n')}\n`, engineOptions: ['edns0'] };
}
