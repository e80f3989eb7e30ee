/** Small elements that all views use. */
import type { ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { now } from '../data/clock.ts';
import type { Health } from '../data/health.ts';
import { href, route } from '../data/route.ts';
import { localTime, relativeTime, withLocalTimes } from '../data/text.ts';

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
    document.title = `${title} · Shoal`;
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

export function Badge({ tone, word }: Health) {
  return <span class={`badge ${tone}`}>{word}</span>;
}

export function Problem({ text }: { text: string | undefined }) {
  return text ? (
    <p class="note bad" role="alert">
      {text}
    </p>
  ) : null;
}

export function Time({ at }: { at: string | undefined }) {
  if (!at) return null;
  return (
    <time dateTime={at} title={localTime(at, 0)}>
      {relativeTime(Date.parse(at) - now.value)}
    </time>
  );
}

/** A sentence of the managers, with its times in the user's time zone. */
export function readable(text: string): string {
  return withLocalTimes(text, now.peek());
}

/** Empty values are left out. */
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

/** Each tab has an address of its own. */
export function Tabs({ of }: { of: Record<string, ComponentChildren> }) {
  const [section = '', name = '', wanted] = route.value;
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

interface InputProps {
  label: string;
  value: string;
  onInput: (value: string) => void;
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

export function Field({ label, value, onInput }: InputProps) {
  return (
    <label>
      {label}
      <input
        required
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

export function Checkbox({
  label,
  value,
  onInput,
}: {
  label: string;
  value: boolean;
  onInput: (value: boolean) => void;
}) {
  return (
    <label class="checkbox">
      <input type="checkbox" checked={value} onChange={(event) => onInput(event.currentTarget.checked)} />
      {label}
    </label>
  );
}

export function CommandLine({ line }: { line: string }) {
  const [copied, setCopied] = useState('');
  return (
    <figure class="command" aria-label="Command line">
      <code>{line}</code>
      <button type="button" onClick={() => navigator.clipboard.writeText(line).then(() => setCopied(line))}>
        {copied === line ? 'Copied' : 'Copy'}
      </button>
    </figure>
  );
}
