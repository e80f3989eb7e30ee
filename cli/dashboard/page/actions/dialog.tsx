/** The dialog that confirms an action. It shows the equivalent command line and any errors. */

import { signal } from '@preact/signals';
import type { RefObject, VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { messageOf } from '../../../../proto/runtime/errors.ts';
import { shoalLine } from '../../../../proto/syntax/recommended-commands.ts';
import { shellLine } from '../../../../proto/syntax/shell-line.ts';
import { connection } from '../data/api.ts';
import { delay } from '../data/clock.ts';
import { mayDeploy } from '../data/cluster.ts';
import { Button, CommandLine, type Parent, Problem } from '../parts/elements.tsx';

const textFields =
  'textarea, input:not([type=checkbox], [type=radio], [type=number], [type=file], [readonly])';

export const openDialog = signal<VNode | undefined>(undefined);
/** The result of the last action. */
export const notice = signal({ text: '' });

async function announce(text: string): Promise<void> {
  const own = { text };
  notice.value = own;
  await delay(4_000 + 50 * text.length);
  if (notice.value === own) notice.value = { text: '' };
}

/** A button that opens a dialog. It is hidden from read-only users. `opens` may first load the dialog's data. */
export function Action({
  label,
  opens,
  isPrimary,
}: {
  label: string;
  opens: () => VNode | Promise<VNode>;
  isPrimary?: boolean;
}) {
  const open = async () => {
    try {
      openDialog.value = await opens();
    } catch (error) {
      void announce(messageOf(error));
    }
  };
  return mayDeploy.value ? (
    <button type="button" class={isPrimary ? 'primary' : ''} onClick={open}>
      {label}
    </button>
  ) : null;
}

interface Props extends Parent {
  title: string;
  verb: string;
  /** The arguments of the equivalent `shoal` command. */
  command: readonly string[];
  /** Environment variables (NAME=VALUE) for the equivalent command. */
  variables?: readonly string[];
  /** Resolves with the result for the user, or with undefined when the dialog has a further step. */
  run: () => Promise<string | undefined>;
  onBack?: (() => void) | undefined;
}

/**
 * Asks for confirmation before closing a dialog or page that contains typed text. Switching views leaves the dialog open. Returns the dialog's event
 * handlers, and a `close` function that doesn't ask.
 */
function useClosing(dialog: RefObject<HTMLDialogElement | null>) {
  const atFirst = useRef<string[]>([]);
  const isDecided = useRef(false);
  const texts = () =>
    [...(dialog.current?.querySelectorAll<HTMLInputElement>(textFields) ?? [])].map(({ value }) => value);
  const hasTypedText = () => texts().some((text) => text !== '' && !atFirst.current.includes(text));
  const mayClose = () => {
    isDecided.current ||= !hasTypedText() || confirm('Discard the text that you have entered?');
    return isDecided.current;
  };
  useLayoutEffect(() => {
    atFirst.current = texts();
    dialog.current?.showModal();
    const warn = (event: Event) => hasTypedText() && event.preventDefault();
    addEventListener('beforeunload', warn);
    return () => removeEventListener('beforeunload', warn);
  }, []);
  return {
    close: () => {
      isDecided.current = true;
      dialog.current?.close();
    },
    cancel: () => mayClose() && dialog.current?.close(),
    onCancel: (event: Event) => {
      // A file input also fires this event, so check the event's target.
      if (event.target === dialog.current && event.cancelable && !mayClose()) event.preventDefault();
    },
    // Reopen the dialog if needed, because browsers always close it on a second Esc in a row.
    onClose: () => {
      if (mayClose()) openDialog.value = undefined;
      else dialog.current?.showModal();
    },
  };
}

export function Dialog({ title, verb, command, variables = [], run, onBack, children }: Props) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [error, setError] = useState('');
  const [isBusy, setBusy] = useState(false);
  const cluster = connection.value?.name;
  const { close, cancel, ...handlers } = useClosing(dialog);
  useLayoutEffect(() => {
    if (error) dialog.current?.querySelector('[role=alert]')?.scrollIntoView();
  }, [error]);
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    setError('');
    try {
      const result = await run();
      if (result === undefined) return;
      close();
      void announce(result);
    } catch (failure) {
      if (dialog.current) setError(messageOf(failure));
      else void announce(`${title} failed: ${messageOf(failure)}`);
    } finally {
      setBusy(false);
    }
  };
  return (
    <dialog ref={dialog} aria-label={title} {...handlers}>
      <form class="column" onSubmit={submit}>
        <h2>
          {title}
          {cluster && ` in ${cluster}`}
        </h2>
        {children}
        <CommandLine
          line={`${variables.length > 0 ? `env ${shellLine(variables)} ` : ''}${shoalLine(command)}`}
        />
        <Problem text={error} />
        <div class="buttons">
          {onBack && <Button label="Back" onClick={onBack} />}
          <Button label="Cancel" onClick={cancel} />
          <button type="submit" class="primary" aria-disabled={isBusy}>
            {verb}
          </button>
        </div>
      </form>
    </dialog>
  );
}

/** A dialog that changes nothing. */
export function InfoDialog({ title, children }: Parent & { title: string }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const onClose = () => {
    openDialog.value = undefined;
  };
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <form class="column">
        <h2>{title}</h2>
        {children}
        <div class="buttons">
          <Button label="Close" onClick={() => dialog.current?.close()} />
        </div>
      </form>
    </dialog>
  );
}
