/** The live logs of a service or task. */

import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { shoalLine } from '../../../../proto/syntax/recommended-commands.ts';
import { open, readChunks, repeat } from '../data/api.ts';
import { delay } from '../data/clock.ts';
import { byId, taskName } from '../data/cluster.ts';
import { type LogLine, logParser } from '../data/log-lines.ts';
import { counted, matcher } from '../data/text.ts';
import { Checkbox, CommandLine, Problem, Search } from './elements.tsx';

const keptLines = 10_000;
/** Without a search, fewer lines load faster. */
const firstLines = 1_000;
const shownLines = 500;

type Line = LogLine & { readonly key: number; readonly source: string };

export function Logs({ path, name, taskCount }: { path: string; name: string; taskCount: number }) {
  // The API applies `tail` to each task separately.
  const [searchedTail] = useState(Math.ceil(keptLines / Math.max(1, taskCount)));
  const [tail, setTail] = useState(Math.min(firstLines, searchedTail));
  const { lines, error } = useLogs(path, tail);
  const [search, setSearch] = useState('');
  const [paused, setPaused] = useState<Line[]>();
  const box = useRef<HTMLDivElement>(null);
  const matches = matcher(search);
  const loaded = paused ?? lines;
  const found = loaded.filter(({ source, text }) => matches(`${source} ${text}`));
  const searchFor = (text: string) => {
    setSearch(text);
    if (tail === searchedTail) return;
    setTail(searchedTail);
    setPaused(undefined);
  };
  useLayoutEffect(() => {
    if (!paused) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [lines, paused, search]);
  const pauseIfScrolledUp = () => {
    const { scrollHeight, scrollTop, clientHeight } = box.current!;
    if (!paused && scrollHeight - scrollTop - clientHeight > 20) setPaused(lines);
  };
  return (
    <>
      <Problem text={error} />
      <div class="toolbar">
        <Search label="Search logs" value={search} onInput={searchFor} />
        <Checkbox
          label="Follow"
          value={!paused}
          onInput={(follows) => setPaused(follows ? undefined : lines)}
        />
        {loaded.length === 0 ? (
          <small>No lines have arrived yet</small>
        ) : (
          <small>
            {found.length > shownLines && `The last ${shownLines} of `}
            {counted(found.length, 'line')}
            {search && `, among the last ${counted(loaded.length, 'line')}`}
          </small>
        )}
      </div>
      <div
        class="logs"
        role="log"
        aria-live="off"
        aria-label="Logs"
        // biome-ignore lint/a11y/noNoninteractiveTabindex: it is scrolled by keyboard
        tabIndex={0}
        ref={box}
        onScroll={pauseIfScrolledUp}
      >
        {found.slice(-shownLines).map(({ key, time, source, text, isError }) => (
          <div key={key} class={isError ? 'stderr' : ''}>
            <time title={time}>{time && new Date(time).toTimeString().slice(0, 8)}</time> <b>{source}</b>{' '}
            {text}
          </div>
        ))}
      </div>
      <CommandLine line={shoalLine(['service', 'logs', '--follow', '--tail', String(tail), name])} />
    </>
  );
}

function useLogs(path: string, tail: number) {
  const [lines, setLines] = useState<Line[]>([]);
  const [error, setError] = useState('');
  useEffect(() => {
    const follow = async (signal: AbortSignal) => {
      const response = await open(
        `${path}/logs?follow=1&stdout=1&stderr=1&timestamps=1&details=1&tail=${tail}`,
        { signal },
      );
      const parse = logParser(response.headers.get('Content-Type')!.includes('multiplexed'));
      setError('');
      let kept: Line[] = [];
      let key = 0;
      for await (const chunk of readChunks(response)) {
        const added = parse(chunk).map((line) => {
          const task = byId.task.value.get(line.taskId);
          return { ...line, key: key++, source: task ? taskName(task) : line.taskId.slice(0, 12) };
        });
        // Sort by time, because nodes send their past lines independently of each other.
        kept = kept.concat(added).sort(byTime).slice(-keptLines);
        setLines(kept);
        await delay(50);
      }
    };
    return repeat(5_000, follow, setError);
  }, [path, tail]);
  return { lines, error };
}

/** Messages of the manager have no time, and come last. */
function byTime(a: Line, b: Line): number {
  if (a.time === b.time) return 0;
  return !a.time || (b.time && a.time > b.time) ? 1 : -1;
}
