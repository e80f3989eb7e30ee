/** Pure functions that write Markdown in the form that `biome format` leaves unchanged. */

export function page(title: string, ...blocks: readonly string[]): string {
  const notice = '<!-- Generated from the code. Run `npm run docs` instead of editing this page. -->';
  return `${[`# ${title}`, notice, ...blocks].filter((block) => block !== '').join('\n\n')}\n`;
}

export function table(headings: readonly string[], rows: readonly (readonly string[])[]): string {
  const cells = [headings, ...rows].map((row) => row.map((cell) => cell.replaceAll('|', '\\|')));
  const widths = headings.map((_, column) => Math.max(3, ...cells.map((row) => row[column]!.length)));
  const [head, ...body] = cells.map((row) => row.map((cell, column) => cell.padEnd(widths[column]!)));
  const rule = widths.map((width) => '-'.repeat(width));
  return [head!, rule, ...body].map((row) => `| ${row.join(' | ')} |`).join('\n');
}

export function code(text: string | null | undefined): string {
  return text ? `\`${text}\`` : '';
}

/** Escapes a help text for Markdown, except for code between backticks. */
export function plain(text: string): string {
  return text.replace(/`[^`]*`|[<*]/g, (match) => (match.length > 1 ? match : `\\${match}`));
}
