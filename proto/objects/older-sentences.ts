/**
 * Parses the facts that releases up to 0.3.0 stored or sent only as message text. The safety of data or passwords depends on
 * these facts, so those messages must not change. No other file may inspect the text of Shoal's messages, except for Docker's own
 * messages in proto/api/http-errors.ts. Pure.
 */

/** Whether a task's error says that its program was never executed. Docker's own agents also report that only in the error's text. */
export function isOlderStartFailure(Err: string | undefined): boolean {
  return Err?.startsWith('starting container failed') === true;
}

/** Whether a pending task's error says that a move, restore or import holds `volume`. */
export function isOlderVolumeWait(Err: string, volume: string): boolean {
  return Err.includes(`volume ${volume} is being `);
}

/** The environment, the fields whose values the role `view` must not see, and the fields that can contain a password at all. */
const olderSecretFields = {
  variables: /\b(Env)\b.*/s,
  view: /\b(Env|LogDriver|Mounts|Networks(?=.*DriverOpts))\b.*/s,
  all: /\b(Env|LogDriver|Mounts|Networks|Command|Args|Healthcheck|Labels(?!\.shoal\.|\.com\.docker\.))\b.*/s,
};

/** Truncates a history record at the first secret field, because the end of a value can't be found in the text. */
export function olderRecordWithoutValues(What: string, fields: keyof typeof olderSecretFields): string {
  return What.replace(olderSecretFields[fields], '$1: (hidden)');
}
