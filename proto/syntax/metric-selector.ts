/**
 * Selects a task's metric in a service option, as `NAME` or `NAME{label="value",…}`. Its value is the sum of all series that have these labels. Managers
 * validate selectors, and agents use them.
 */
export interface MetricSelector {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
}

const nameForm = /^[a-zA-Z_:][a-zA-Z0-9_:]*/;
const labelForm = /^\s*([a-zA-Z_][a-zA-Z0-9_]*)\s*=\s*"([^"\\\n]*)"\s*(,|$)/;

/** Reads a selector; undefined for an invalid one. */
export function parseSelector(text: string): MetricSelector | undefined {
  const name = nameForm.exec(text)?.[0];
  if (name === undefined || text.length > 500) return undefined;
  const rest = text.slice(name.length);
  if (rest === '') return { name, labels: {} };
  if (!rest.startsWith('{') || !rest.endsWith('}')) return undefined;
  const labels: Record<string, string> = {};
  for (let left = rest.slice(1, -1); left.trim() !== '';) {
    const match = labelForm.exec(left);
    if (!match) return undefined;
    labels[match[1]!] = match[2]!;
    left = left.slice(match[0].length);
  }
  return { name, labels };
}
