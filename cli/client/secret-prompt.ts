/** Asks the user for a secret. On a terminal the input is hidden. Otherwise one line is read from standard input. */
import { text } from 'node:stream/consumers';
import { ShoalError } from '../../proto/runtime/errors.ts';

const endOfInput = '\x04';
const interrupt = '\x03';

/** Returns the secret. Throws an error with the message `missing` when the input is empty or the user interrupts. */
export async function askSecret(prompt: string, missing: string): Promise<string> {
  const { stdin } = process;
  const answer = stdin.isTTY ? await askUnseen(prompt) : (await text(stdin)).split('\n')[0]!;
  if (answer.trim() === '') throw new ShoalError('invalid-argument', missing);
  return answer.trim();
}

/** Reads input in raw mode, so that the terminal doesn't echo it. */
export function askUnseen(prompt: string): Promise<string> {
  const { stdin, stderr } = process;
  // Turn off echo before printing the prompt, because a script may type the secret as soon as the prompt appears.
  stdin.setRawMode(true);
  stderr.write(prompt);
  stdin.setEncoding('utf8');
  stdin.resume();
  return new Promise((resolve) => {
    let typed = '';
    const end = (answer: string): void => {
      stdin.setRawMode(false);
      stdin.pause();
      stdin.removeListener('data', onKeys);
      stderr.write('\n');
      resolve(answer);
    };
    const onKeys = (keys: string): void => {
      for (const key of keys) {
        if (key === '\r' || key === '\n' || key === endOfInput || key === interrupt) {
          end(key === interrupt ? '' : typed);
          return;
        }
        typed = key === '\x7f' || key === '\b' ? typed.slice(0, -1) : typed + key;
      }
    };
    stdin.on('data', onKeys);
  });
}
