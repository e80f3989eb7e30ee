/** Parses and normalizes the addresses and names of `--dns`, `--dns-search` and `--host`. Pure. */
import { UsageError } from '../usage-error.ts';

const ipv4 = /^(?:(?:25[0-5]|2[0-4]\d|1?\d?\d)(?:\.(?!$)|$)){4}$/;

/** Returns an IP address in its canonical form, so that equal addresses compare equal. Returns undefined for other text. */
export function normalAddress(text: string): string | undefined {
  if (ipv4.test(text)) return text;
  if (!text.includes(':')) return undefined;
  try {
    return new URL(`http://[${text}]`).hostname.slice(1, -1);
  } catch {
    return undefined;
  }
}

export function parseNameserver(text: string): string {
  const address = normalAddress(text.trim());
  if (address !== undefined) return address;
  throw new UsageError(`--dns "${text}" is not an IP address, e.g. 10.0.0.53`);
}

const domainForm = /^(?=.*[a-z])[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*\.?$/i;

/** Parses a DNS search domain. A single `.` disables the search. */
export function parseSearchDomain(text: string): string {
  const domain = text.trim();
  if (domain === '.') return domain;
  if (domainForm.test(domain)) return domain.replace(/\.$/, '');
  throw new UsageError(`--dns-search "${text}" is not a domain, e.g. example.com`);
}

/** Converts `NAME:ADDRESS` or `NAME=ADDRESS` to the API's format, a line of /etc/hosts: "address name". */
export function parseHostLine(text: string): string {
  const [, name, given = ''] = /^([^:=]+)[:=](.+)$/.exec(text) ?? [];
  const address = given === 'host-gateway' ? given : normalAddress(given.replace(/^\[(.+)\]$/, '$1'));
  if (name !== undefined && address !== undefined) return `${address} ${name}`;
  throw new UsageError(`--host "${text}": write NAME:ADDRESS, e.g. db:10.0.0.5`);
}

/** Removes a name from the lines of /etc/hosts. `NAME:ADDRESS` removes the name only from the lines with that address. */
export function withoutHost(lines: readonly string[], text: string): string[] {
  const [, name, address = ''] = /^([^:=]*)(?:[:=](.*))?$/.exec(text) ?? [];
  return lines.flatMap((line) => {
    const [own = '', ...names] = line.split(/\s+/);
    if (address !== '' && normalAddress(address) !== own && address !== own) return [line];
    const left = names.filter((one) => one !== name);
    return left.length === 0 ? [] : [[own, ...left].join(' ')];
  });
}
