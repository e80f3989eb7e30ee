/** Requests that are too costly to repeat every few seconds. */
import { useEffect, useRef, useState } from 'preact/hooks';
import { messageOf } from '../../../../proto/runtime/errors.ts';
import { delay } from '../data/clock.ts';

/** A key may change with each letter that the user types. */
const settleMs = 300;

/** The result of `load`, loaded again when `key` changes. Until then, it is the previous result and not `isCurrent`. */
export function useLoaded<T>(key: unknown, load: () => Promise<T>) {
  const text = JSON.stringify(key);
  const [state, setState] = useState<{ text?: string; value?: T; error?: string }>({});
  const pauseMs = useRef(0);
  useEffect(() => {
    let isWanted = true;
    void delay(pauseMs.current).then(async () => {
      if (!isWanted) return;
      const result = await load().then(
        (value) => ({ value }),
        (error) => ({ error: messageOf(error) }),
      );
      if (isWanted) setState({ text, ...result });
    });
    pauseMs.current = settleMs;
    return () => {
      isWanted = false;
    };
  }, [text]);
  return { value: state.value, error: state.error, isCurrent: state.text === text };
}
