/**
 * The option for what happens to a service when one of its configs or secrets gets a new version. Managers read the option when
 * they roll the version out, and agents read it when they update the files.
 */

/** The service option: `restart` (the default), `none`, or `signal:` and a signal's name. */
export const rotateLabel = 'shoal.rotate';

/**
 * - `restart`: the tasks are replaced in a rolling update that follows the service's update settings.
 * - `signal`: the file is changed in the running container, which then gets the signal.
 * - `none`: the service keeps the old version until the service itself is updated.
 */
export type Rotation =
  | { readonly kind: 'restart' }
  | { readonly kind: 'none' }
  | { readonly kind: 'signal'; readonly signal: string };

/** The signals that can tell a program to reload its files. SIGKILL and SIGSTOP are excluded, because programs can't handle them. */
const signals: ReadonlySet<string> = new Set(
  'SIGHUP SIGINT SIGQUIT SIGUSR1 SIGUSR2 SIGALRM SIGTERM SIGCONT SIGWINCH SIGURG SIGIO SIGPWR'.split(' '),
);

/** Parses the value of the rotation label. Returns undefined if the value is invalid. */
export function parseRotation(value: string): Rotation | undefined {
  if (value === 'restart' || value === 'none') return { kind: value };
  const [word, signal = '', ...more] = value.split(':');
  if (word !== 'signal' || more.length > 0 || !signals.has(signal)) return undefined;
  return { kind: 'signal', signal };
}
