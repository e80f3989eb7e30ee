/** Works around a fault of Compose: `config --format json` fails for a project whose `build.ssh` names a key file. Pure. */

export function failsOnSshKey(stderr: string): boolean {
  return /MarshalJSON for type \*?types\.SSHKey/.test(stderr);
}

const servicesSection = /^services:\n(?:(?: .*)?\n)*/m;
const keyList = /(?<=^ {6}ssh:\n)(?: {8}- .*\n)+/gm;
/** Compose prints this value in quotes, but reads it only without them. */
const unlimitedSwap = /^( {4}memswap_limit: )"-1"$/gm;

/**
 * Rewrites the YAML that `config` prints, so that Compose can print it as JSON. The item `- 'ID: PATH'` becomes a key `'ID=PATH'` without a path. Compose
 * prints that as the list item `ID=PATH`, which is the form that it reads.
 */
export function withPrintableSshKeys(yaml: string): string {
  const asMap = (list: string) => list.replace(/- (.*)/g, (_, item: string) => `${item.replace(': ', '=')}:`);
  return yaml.replace(servicesSection, (services) =>
    services.replace(keyList, asMap).replace(unlimitedSwap, '$1-1'),
  );
}
