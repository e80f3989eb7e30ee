/** Splits `key=value` at its first "=". If there is no "=", the value is `absent`. */
export function splitKeyValue<Absent>(text: string, absent: Absent): [key: string, value: string | Absent] {
  const at = text.indexOf('=');
  return at < 0 ? [text, absent] : [text.slice(0, at), text.slice(at + 1)];
}

/** Splits `key=value`; the value is empty when there is no "=". */
export function splitLabel(text: string): [key: string, value: string] {
  return splitKeyValue(text, '');
}
