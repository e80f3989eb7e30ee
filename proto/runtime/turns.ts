/** Serializes work with the same key, so that a repeated request waits until the cancelled request has finished. */
export function takingTurns(): <T>(key: string, work: () => Promise<T>) => Promise<T> {
  const turns = new Map<string, Promise<unknown>>();
  return (key, work) => {
    const turn = Promise.allSettled([turns.get(key)]).then(work);
    turns.set(key, turn);
    return turn.finally(() => turns.get(key) === turn && turns.delete(key));
  };
}
