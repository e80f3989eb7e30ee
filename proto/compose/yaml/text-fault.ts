/** Finds what editors, browsers and chat programs put into YAML files, because the parser's messages about it name other causes. Pure. */

interface TextFault {
  /** Starting with 1. */
  readonly line: number;
  readonly message: string;
}

/** The cause of a syntax error at one of `lines`; undefined when none is known. */
export function textFaultOf(content: string, lines: readonly number[]): TextFault | undefined {
  const texts = content.split('\n');
  const start = texts.findIndex((text) => text.trim() !== '');
  if (texts[start]?.startsWith('```')) {
    return { line: start + 1, message: 'the lines with ``` do not belong to the file: remove them' };
  }
  // The parser reports some errors where the next key begins.
  for (const line of lines.flatMap((one) => [one, one - 1, one + 1])) {
    const text = texts[line - 1] ?? '';
    if (/^ *\t/.test(text)) return { line, message: 'the line begins with a tab: indent it with spaces' };
    const message = spaceFaultOf(text);
    if (message) return { line, message };
  }
  return undefined;
}

/** With a special space after its colon, `key: value` is valid YAML, but a string. Undefined for other strings. */
export function keyFaultOf(text: string): string | undefined {
  return spaceFaultOf(/^[\w.-]+:(.)/.exec(text)?.[1] ?? '');
}

function spaceFaultOf(text: string): string | undefined {
  const space = /[\u00a0\u2000-\u200b\u202f\u3000\ufeff]/.exec(text)?.[0];
  if (space === undefined) return undefined;
  const code = space.codePointAt(0)!.toString(16).toUpperCase().padStart(4, '0');
  return `the line has a special space (U+${code}), often copied from a web page: replace it with a normal space`;
}
