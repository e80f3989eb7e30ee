/**
 * Makes a shell command fail when a part of its pipes fails. In: the user's command. Out: a command for any POSIX shell, because dash, the shell of
 * Debian's images, has no `pipefail`. Pure.
 */

/**
 * A part runs in a subshell, which can tell the main shell only by a signal: the user's redirections could hide a message. The status 141 means that
 * the next part, such as `head`, needed no more input. If that part has failed, it says so itself. The text has no single
 * quotes, so that it can stand between them.
 */
const prelude = `trap "exit 1" USR1; shoal_part_ended() { set -- $?; case $1 in 0 | 141) ;; *) echo "a part of the pipe exited with status $1" >&2; kill -s USR1 $$ ;; esac; exit "$1"; }; `;
/** The inner subshell keeps the part's `exec` and `trap` away from our trap. */
const beforePart = ' ( trap shoal_part_ended EXIT; ( ';
const afterPart = ' ) ) ';

const operator = /^(\n|;;&?|;&|&&|\|\||<<<|<<-?|[<>][&|]|&>|[|&;()<>])/;
const separators = ['\n', ';', '&', '&&', '||'];
/** The word that ends each compound command. */
const closers: ReadonlyMap<string, string> = new Map([
  ...Object.entries({ '{': '}', '[[': ']]', if: 'fi', case: 'esac' }),
  ...['while', 'until', 'for'].map((word) => [word, 'done'] as const),
]);
const beforeCondition = ['if', 'elif', 'while', 'until'];
const beforeBody = ['then', 'else', 'do'];

interface Token {
  readonly text: string;
  readonly at: number;
}

/** A list of commands, such as the whole text or the inside of parentheses. */
interface List {
  readonly closer?: string | undefined;
  /** Whether the command expects failures here, as in `until pg_isready | grep accepting`. */
  isCondition: boolean;
  /** Whether `|` means "or" here, as in the patterns of `case`. */
  isPattern: boolean;
  /** Where the current command began; undefined between commands. */
  start?: number | undefined;
}

/** The start of a command that hands its next word to another shell, such as `sh -c` or `su postgres -c`. */
const shellCall =
  /^((exec|env) +|\w+=\S* +|(gosu|su-exec) +\S+ +)*(\S*\/)?(su( +[\w-]+)*|(a|ba|da)?sh( +-\w+)*) +-\w*c +$/;

/** Text that is added to the command at a position. */
type Insertion = Token;

/** The pipes in conditions and in `$(…)` stay as they are, because their output is not the command's. */
export function withCheckedPipes(command: string): string {
  const lastFirst = insertionsFor(command).sort((left, right) => right.at - left.at);
  return lastFirst.reduce((all, { at, text }) => all.slice(0, at) + text + all.slice(at), command);
}

/** Returns the insertions for a word that is a command in one pair of quotes. */
function insertionsInQuotes({ text: word, at: start }: Token): Insertion[] {
  if (!/^('[^']*'|"([^"\\]|\\[^\\])*")$/.test(word)) return [];
  const isDouble = word.startsWith('"');
  // The other shell doesn't see these backslashes. A letter in their place keeps the positions.
  const command = isDouble ? word.replace(/\\(?=["$`])/g, 'x') : word;
  return insertionsFor(command.slice(1, -1)).map(({ at, text }) => ({
    at: start + 1 + at,
    text: isDouble ? text.replace(/["$]/g, '\\$&') : text,
  }));
}

function insertionsFor(command: string): Insertion[] {
  const parts: Insertion[] = [];
  const inQuotes: Insertion[] = [];
  const lists: List[] = [{ isCondition: false, isPattern: false }];
  let previous = '';
  for (const { text, at } of tokensOf(command)) {
    const list = lists.at(-1)!;
    const isKeyword = list.start === undefined || [')', '}', 'fi', 'done', 'esac'].includes(previous);
    const isChecked = !lists.some(({ isCondition }) => isCondition);
    previous = text;
    if (text === list.closer && (isKeyword || text === ')' || text === ']]')) lists.pop();
    else if (list.isPattern) {
      list.isPattern = text !== ')' || list.closer !== 'esac';
      list.start = undefined;
    } else if (text === '|') {
      if (list.start !== undefined && isChecked)
        parts.push({ at: list.start, text: beforePart }, { at, text: afterPart });
      list.start = undefined;
    } else if (separators.includes(text) || /^;[;&]/.test(text) || (isKeyword && text === '!')) {
      list.isPattern = /^;[;&]/.test(text);
      list.start = undefined;
    } else if (isKeyword && (text === 'elif' || beforeBody.includes(text))) {
      list.isCondition = text === 'elif';
      list.start = undefined;
    } else {
      list.start ??= at;
      if (isChecked && shellCall.test(command.slice(list.start, at)))
        inQuotes.push(...insertionsInQuotes({ text, at }));
      const closer = text === '(' ? ')' : isKeyword && closers.get(text);
      const isPattern = text === 'case' || text === '[[';
      if (closer) lists.push({ closer, isCondition: beforeCondition.includes(text), isPattern });
    }
  }
  // Of two insertions at one position, the later one ends up in front.
  return parts.length > 0 ? [...inQuotes, ...parts, { at: 0, text: prelude }] : inQuotes;
}

/** Returns the words and operators, without comments and the texts of here-documents. */
function tokensOf(command: string): Token[] {
  const tokens: Token[] = [];
  const delimiters: string[] = [];
  const lineEnd = (from: number) => `${command}\n`.indexOf('\n', from);
  for (let at = 0; at < command.length;) {
    const rest = command.slice(at);
    const skipped = /^([ \t]+|\\\n|#.*)/.exec(rest)?.[0];
    const text = skipped ?? operator.exec(rest)?.[0] ?? command.slice(at, endOf(command, at));
    if (!skipped && /^<<-?$/.test(tokens.at(-1)?.text ?? '')) delimiters.push(text.replace(/["'\\]/g, ''));
    if (!skipped) tokens.push({ text, at });
    at += text.length;
    while (text === '\n' && delimiters.length > 0 && at < command.length) {
      if (command.slice(at, lineEnd(at)).replace(/^\t+/, '') === delimiters[0]) delimiters.shift();
      at = lineEnd(at) + 1;
    }
  }
  return tokens;
}

/** Returns the end of the word that begins at `start`. */
function endOf(command: string, start: number): number {
  const awaited: string[] = [];
  const isInDoubleQuotes = () => awaited.findLast((closer) => closer !== '}') === '"';
  let at = start;
  for (; at < command.length; at += 1) {
    const character = command[at]!;
    const closer = awaited.at(-1);
    if (closer === undefined && /[ \t\n|&;()<>]/.test(character)) break;
    if (character === closer) awaited.pop();
    else if (closer === "'") continue;
    else if (character === '\\') at += 1;
    else if (character === '$' && /[({]/.test(command[at + 1] ?? '')) {
      at += 1;
      awaited.push(command[at] === '(' ? ')' : '}');
    } else if (character === '(' && closer === ')') awaited.push(')');
    else if (/["`]/.test(character) || (character === "'" && !isInDoubleQuotes())) awaited.push(character);
  }
  return at;
}
