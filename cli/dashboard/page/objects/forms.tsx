/** Form fields and columns that are shared by the actions on several kinds of objects. */
import type { ComponentChildren } from 'preact';
import { mayDeploy } from '../data/cluster.ts';
import type { InputProps } from '../parts/elements.tsx';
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

/** The column with a row's buttons. Read-only users don't get it. */
export function actionColumn<T>(buttons: (row: T) => ComponentChildren): Column<T>[] {
  const show = (row: T) => <div class="row-buttons">{buttons(row)}</div>;
  return mayDeploy.value ? [{ title: 'Action', value: () => '', show }] : [];
}
