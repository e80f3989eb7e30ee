/** Fields and dialogs that the actions on several kinds of objects use. */
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';
import { openDialog } from '../actions/dialog.tsx';
import { mayDeploy } from '../data/cluster.ts';
import type { Parent } from '../parts/elements.tsx';
import type { Column } from '../parts/table.tsx';

interface FieldProps {
  label: string;
  value: string;
  onInput: (value: string) => void;
}

export function OptionalField({ label, value, onInput, hint }: FieldProps & { hint: string }) {
  return (
    <label>
      {label}
      <input
        placeholder={hint}
        spellcheck={false}
        autocapitalize="off"
        value={value}
        onInput={(event) => onInput(event.currentTarget.value)}
      />
    </label>
  );
}

/** `of`: the value and the text of each option. */
export function Choice({
  label,
  value,
  onInput,
  of,
}: FieldProps & { of: readonly (readonly [string, string])[] }) {
  return (
    <label>
      {label}
      <select value={value} onChange={(event) => onInput(event.currentTarget.value)}>
        {of.map(([key, text]) => (
          <option key={key} value={key}>
            {text}
          </option>
        ))}
      </select>
    </label>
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
          <button type="button" onClick={() => dialog.current?.close()}>
            Close
          </button>
        </div>
      </form>
    </dialog>
  );
}

/** The column with a row's buttons; none for users who may only look. */
export function actionColumn<T>(buttons: (row: T) => ComponentChildren): Column<T>[] {
  const show = (row: T) => <div class="row-buttons">{buttons(row)}</div>;
  return mayDeploy.value ? [{ title: 'Action', value: () => '', show }] : [];
}
