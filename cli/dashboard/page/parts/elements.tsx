/** Small elements that all views use. */

import type { ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { connection, withCommands } from '../data/api.ts';
import { now } from '../data/clock.ts';
import type { Health } from '../data/health.ts';
import { localTime, relativeTime, withLocalTimes } from '../data/text.ts';
import { href, viewPath } from '../data/view-path.ts';

export interface Parent {
  children?: ComponentChildren;
}

/** The title of a view with its buttons. It takes the focus, so that screen readers announce the new view. */
export function Heading({
  title,
  health,
  children,
}: Parent & { title: string; health?: Health | undefined }) {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    document.title = [title, connection.peek()?.name, 'Shoal'].filter(Boolean).join(' · ');
    if (!document.activeElement?.closest('main')) heading.current?.focus();
  }, [title]);
  return (
    <div class="heading">
      <h1 ref={heading} tabIndex={-1}>
        {title}
      </h1>
      {health && (
        <span role="status">
          <Badge {...health} />
        </span>
      )}
      <div class="buttons">{children}</div>
    </div>
  );
}

export function Missing({ what }: { what: string }) {
  return (
    <>
      <Heading title="Not found" />
      <p>There is no {what}. It may have been removed.</p>
    </>
  );
}

export function Button({ label, ...props }: { label: string; onClick: () => void; disabled?: boolean }) {
  return (
    <button type="button" {...props}>
      {label}
    </button>
  );
}

export function Badge({ tone, word }: Health) {
  return <span class={`badge ${tone}`}>{word}</span>;
}

export function Problem({ text }: { text: string | undefined }) {
  return text ? (
    <p class="note bad" role="alert">
      <Sentence text={text} />
    </p>
  ) : null;
}

/** Stands in for data that has not arrived. */
export function Pending({ error }: { error?: string | undefined }) {
  return error ? <Problem text={error} /> : <p class="empty">Loading…</p>;
}

export function Time({ at }: { at: string | undefined }) {
  if (!at) return null;
  return (
    <time dateTime={at} title={localTime(at, 0)}>
      {relativeTime(Date.parse(at) - now.value)}
    </time>
  );
}

/** Fills in a message's commands, and converts its times to the user's time zone. */
export function readable(text: string): string {
  return withLocalTimes(withCommands(text), now.peek());
}

/** Shows a message with its times in the user's time zone. Text between backticks is shown as code. */
export function Sentence({ text = '' }: { text: string | undefined }) {
  const parts = readable(text).split(/`([^`\n]+)`/);
  return <span>{parts.map((part, at) => (at % 2 === 1 ? <code key={at}>{part}</code> : part))}</span>;
}

/** Shows a list of named values, omitting empty values. */
export function Facts({ of }: { of: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts card">
      {Object.entries(of).map(([name, value]) =>
        value ? (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ) : null,
      )}
    </dl>
  );
}

/** Each tab has its own URL. */
export function Tabs({ of }: { of: Record<string, ComponentChildren> }) {
  const [section = '', name = '', wanted] = viewPath.value;
  const titles = Object.keys(of).filter((title) => of[title]);
  const pathOf = (title: string) => title.toLowerCase().replaceAll(' ', '-');
  const current = titles.find((title) => pathOf(title) === wanted) ?? titles[0]!;
  return (
    <>
      <nav class="tabs" aria-label="Details">
        {titles.map((title) => (
          <a key={title} href={href(section, name, pathOf(title))} aria-current={title === current && 'page'}>
            {title}
          </a>
        ))}
      </nav>
      <div class="column" key={current}>
        {of[current]}
      </div>
    </>
  );
}

export interface InputProps<Value = string> {
  label: string;
  value: Value;
  onInput: (value: Value) => void;
}

export function Search({ label, value, onInput }: InputProps) {
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      value={value}
      onInput={(event) => onInput(event.currentTarget.value)}
    />
  );
}

/** A field with a `hint` is optional, and shows the hint while it is empty. */
export function Field({ label, value, onInput, hint }: InputProps & { hint?: string }) {
  return (
    <label>
      {label}
      <input
        required={hint === undefined}
        placeholder={hint}
        spellcheck={false}
        autocapitalize="off"
        value={value}
        onInput={(event) => onInput(event.currentTarget.value)}
      />
    </label>
  );
}

export function TextArea({ label, value, onInput, rows }: InputProps & { rows: number }) {
  return (
    <label>
      {label}
      <textarea
        rows={rows}
        spellcheck={false}
        autocomplete="off"
        autocapitalize="off"
        value={value}
        onInput={(event) => onInput(event.currentTarget.value)}
      />
    </label>
  );
}

export function Checkbox({ label, value, onInput }: InputProps<boolean>) {
  return (
    <label class="checkbox">
      <input type="checkbox" checked={value} onChange={(event) => onInput(event.currentTarget.checked)} />
      {label}
    </label>
  );
}

export function CommandLine(props: { line: string }) {
  const line = withCommands(props.line);
  const [copied, setCopied] = useState('');
  const copy = () => navigator.clipboard.writeText(line).then(() => setCopied(line));
  return (
    <figure class="command" aria-label="Command line">
      <code>{line}</code>
      <Button label={copied === line ? 'Copied' : 'Copy'} onClick={copy} />
    </figure>
  );
}
