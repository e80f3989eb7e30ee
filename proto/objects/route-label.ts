/** The label that lists a service's routes. routes/route.ts reads its entries. */

export const routeLabel = 'shoal.route';

/** Splits a label's value into its route entries. Line breaks also separate entries, which helps with long lists in YAML. */
export function routeTexts(value: string): string[] {
  return value
    .split(/[,\n]/)
    .map((text) => text.trim())
    .filter((text) => text !== '');
}
