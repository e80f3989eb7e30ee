/** Environment variables as the text of a form, and what was changed in it. Pure. */

export function variableName(variable: string): string {
  return variable.split('=', 1)[0]!;
}

/** Without empty lines and comments, as in an env file. */
export function linesOf(text: string): string[] {
  return text.split('\n').filter((line) => !/^\s*(#|$)/.test(line));
}

/** Values of several lines don't fit into the form, and stay as they are. */
export function environmentText(variables: readonly string[]): string {
  return variables.filter((variable) => !/[\r\n]/.test(variable)).join('\n');
}

export function environmentEdit(before: readonly string[], text: string) {
  const lines = linesOf(text);
  const added = lines.filter((line) => !before.includes(line));
  const kept = lines.map(variableName);
  const removed = linesOf(environmentText(before))
    .map(variableName)
    .filter((name) => !kept.includes(name));
  const replaced = [...removed, ...added.map(variableName)];
  return {
    flags: [
      ...removed.flatMap((name) => ['--env-rm', name]),
      ...added.flatMap((line) => ['--env-add', line]),
    ],
    /** Keeps what others have changed since the form was opened. */
    apply: (current: readonly string[]) => [
      ...current.filter((one) => !replaced.includes(variableName(one))),
      ...added,
    ],
  };
}
