/** The options of a tmpfs mount, which the worker protocol carries as a single string. */

/** Docker Swarm's managers write `[["exec"],["uid","5"]]`, or `null` for no options. Shoal's managers write `exec,uid=5`. */
export function parseTmpfsOptions(text: string | undefined): string[][] {
  if (!text || text === 'null') return [];
  if (text.startsWith('[')) return JSON.parse(text) as string[][];
  return text.split(',').map((option) => option.split('=', 2));
}
