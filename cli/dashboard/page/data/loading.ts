/** Loads data whose requests are too costly to repeat every few seconds. */
import { useEffect, useRef, useState } from 'preact/hooks';
import { messageOf } from '../../../../proto/runtime/errors.ts';
import { delay } from './clock.ts';

/** The debounce delay. A key may change with each letter that the user types. */
const settleMs = 300;

/**
 * Returns the result of `load`, and loads again when `key` changes. While loading, the previous result is returned and
 * `isCurrent` is false.
 */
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
