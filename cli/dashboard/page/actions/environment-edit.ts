/** Converts environment variables to the text of a form field, and finds the user's edits in that text. Pure. */

export function variableName(variable: string): string {
  return variable.split('=', 1)[0]!;
}

/** `A = b` would set a variable that no program looks for. The message omits the value, which may be a password. */
export function checkVariables(variables: readonly string[]): void {
  const name = variables.map(variableName).find((name) => !/^\S+$/.test(name));
  if (name !== undefined)
    throw new Error(
      `"${name}" is not the name of a variable: write NAME=VALUE, without spaces around the name.`,
    );
}

/** Splits the text into lines, skipping empty lines and comments as in an env file. */
export function linesOf(text: string): string[] {
  return text.split('\n').filter((line) => !/^\s*(#|$)/.test(line));
}

/** Variables with multi-line values don't fit into the form, so they are omitted and stay unchanged. */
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
    added,
    flags: [
      ...removed.flatMap((name) => ['--env-rm', name]),
      ...added.flatMap((line) => ['--env-add', line]),
    ],
    /** Applies only the user's edits, so that changes made by others since the form was opened are kept. */
    apply: (current: readonly string[]) => [
      ...current.filter((one) => !replaced.includes(variableName(one))),
      ...added,
    ],
  };
}
