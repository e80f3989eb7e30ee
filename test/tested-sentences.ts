/** Finds code that matches or parses the text of a message, for a rule in tidy.test.ts. */

const text = String.raw`'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*"|\x60[^\x60]*\x60`;
const pattern = String.raw`/(?:[^/\\\n[]|\\.|\[(?:[^\]\\\n]|\\.)*\])+/[a-z]*`;
const methods = 'includes|startsWith|endsWith|indexOf|match|matchAll|search|split|replace|replaceAll';
/** Each alternative captures the search term, which is either a literal or the name of a constant. */
const search = new RegExp(
  String.raw`\.(?:${methods})\(\s*(${text}|${pattern}|\w+)|(?<=[\s(!])(${pattern}|\w+)\.(?:test|exec)\(|[!=]== ('[^'\n]*')`,
  'g',
);
/** Matches the fields of objects and responses that hold sentences, and an error's message. */
const message = String.raw`(?:\b(?:Err|Message|Reason|Cause|What|Remedy|Refusal|Text)|Warning|\berror\.message|\bmessageOf\(\w+\))`;
/** Joining the lines of a message, or taking its first line, is allowed because it does not depend on the wording. */
const whitespace = String.raw`/\\s\+/|'\\n'`;
const onMessage = new RegExp(
  String.raw`${message}[?!]?\.(?:${methods})\((?!${whitespace}).*|\.(?:test|exec)\([\w.?]*${message}[ !)].*`,
  'g',
);

function searchedLiterals(code: string): string[] {
  return [...code.matchAll(search)].flatMap((match) => {
    const searched = match.slice(1).find(Boolean)!;
    if (!/^\w/.test(searched)) return searched;
    return (
      new RegExp(String.raw`^(?:export )?const ${searched} =\s*(${text}|${pattern})`, 'm').exec(code)?.[1] ??
      []
    );
  });
}

/** Returns the phrases in a literal. A phrase is two or more consecutive words, or the arrow between the old and new value in a diff. */
function phrases(literal: string): string[] {
  const plain = literal.slice(1).replace(/\\.|\$\{.*?\}|['"`]$/g, '|');
  return plain.match(/[A-Za-z][a-z'’-]*(?: [A-Za-z][a-z'’-]+)+| → /g) ?? [];
}

/**
 * Returns a function that lists the violations in a file's code. A violation is a search in a message field, or a search for text that one of `sources`
 * produces.
 */
export function sentenceTests(sources: readonly string[]): (code: string) => string[] {
  const written = sources
    .map((code) =>
      searchedLiterals(code).reduce((rest, one) => (one.includes(' ') ? rest.replace(one, '') : rest), code),
    )
    .join('\n');
  const isWritten = (phrase: string) => written.includes(phrase);
  return (code) => [
    ...(code.match(onMessage) ?? []),
    ...searchedLiterals(code).filter((literal) => phrases(literal).some(isWritten)),
  ];
}
