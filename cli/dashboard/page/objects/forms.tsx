/** Form fields and dialogs that are shared by the actions on several kinds of objects. */
import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';
import { openDialog } from '../actions/dialog.tsx';
import { mayDeploy } from '../data/cluster.ts';
import { Button, type InputProps, type Parent } from '../parts/elements.tsx';
import type { Column } from '../parts/table.tsx';

/** A selection field. `of` lists the value and the text of each option. */
export function Choice({
  label,
  value,
  onInput,
  of,
}: InputProps & { of: readonly (readonly [string, string])[] }) {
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
          <Button label="Close" onClick={() => dialog.current?.close()} />
        </div>
      </form>
    </dialog>
  );
}

/** The column with a row's buttons. Read-only users don't get it. */
export function actionColumn<T>(buttons: (row: T) => ComponentChildren): Column<T>[] {
  const show = (row: T) => <div class="row-buttons">{buttons(row)}</div>;
  return mayDeploy.value ? [{ title: 'Action', value: () => '', show }] : [];
}
