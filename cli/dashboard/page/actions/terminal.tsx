/** Runs a command in a task. */

import { useEffect, useRef, useState } from 'preact/hooks';
import { messageOf } from '../../../../proto/runtime/errors.ts';
import { splitWords } from '../../../../proto/syntax/command-line.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import { shellLine } from '../../../../proto/syntax/shell-line.ts';
import { Checkbox, CommandLine, Field } from '../parts/elements.tsx';

export function Terminal({ taskId }: { taskId: string }) {
  const screen = useRef<HTMLDivElement>(null);
  const button = useRef<HTMLButtonElement>(null);
  const [text, setText] = useState('sh');
  const [screenReaderMode, setScreenReaderMode] = useState(false);
  const [started, setStarted] = useState<{ text: string }>();
  const [status, setStatus] = useState('');
  useEffect(() => {
    if (!started) return;
    const abort = new AbortController();
    const options = {
      element: screen.current!,
      screenReaderMode,
      signal: abort.signal,
      onLeave: () => button.current?.focus(),
    };
    setStatus('Shift+Esc moves the focus out of the terminal.');
    void import('./terminal-session.ts')
      .then(({ runInTerminal }) => runInTerminal(taskId, splitWords(started.text), options))
      .catch(messageOf)
      .then((result) => abort.signal.aborted || setStatus(result));
    return () => abort.abort();
  }, [started]);
  return (
    <>
      <form
        class="toolbar run"
        onSubmit={(event) => {
          event.preventDefault();
          setStarted({ text });
        }}
      >
        <Field label="Command" value={text} onInput={setText} />
        <button type="submit" class="primary" ref={button}>
          Run
        </button>
        <Checkbox label="Screen reader mode" value={screenReaderMode} onInput={setScreenReaderMode} />
      </form>
      <div class="screen" hidden={!started}>
        <div ref={screen} />
      </div>
      <small role="status">{status}</small>
      <CommandLine line={`${shoal} task exec -it ${taskId} ${quoted(text)}`} />
    </>
  );
}

function quoted(text: string): string {
  try {
    return shellLine(splitWords(text));
  } catch {
    // The text has an unclosed quote.
    return text;
  }
}
