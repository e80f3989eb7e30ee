/**
 * Keeps what a user's program has printed apart from Shoal's sentence about it, because the output may have a password. An agent quotes the output
 * within its sentence. The managers split the two before they store them, so only the sentence spreads into outcomes, problems and logs. Pure.
 */

/** Two of Unicode's invisible operators. A manager of the previous release shows the whole text, which must stay readable. */
const [start, end] = ['\u2061', '\u2062'];
/** A quote has no end if the text was shortened. */
const quotes = new RegExp(`${start}(?:: )?([^${end}]*)${end}?`, 'g');

/** Returns the text to append to a sentence, as in `unhealthy container${quotedOutput(output)}`. */
export function quotedOutput(output: string): string {
  return output === '' ? '' : `${start}: ${output.replaceAll(end, '')}${end}`;
}

export function splitOutput(text: string): { readonly sentence: string; readonly output: string } {
  const outputs = new Set(text.matchAll(quotes).map((quote) => quote[1]));
  return { sentence: text.replace(quotes, ''), output: [...outputs].join('; ') };
}

/** Only for those who may read the log of the program's task. */
export function withOutput(sentence: string, output: string | undefined): string {
  return sentence && output ? `${sentence} (last output: ${output})` : sentence;
}
