/**
 * Compose's `post_start` and `pre_stop`: commands that the agent runs in a task's container. They are stored as JSON in one label of the service. That
 * label may hold passwords, so it never becomes a label of the container.
 */

export interface Hook {
  readonly command: readonly string[];
  /** NAME=VALUE, or NAME to unset one of the container's variables. */
  readonly environment?: readonly string[];
  readonly user?: string;
  readonly working_dir?: string;
  readonly privileged?: boolean;
}

export const hookKinds = ['post_start', 'pre_stop'] as const;
export type HookKind = (typeof hookKinds)[number];
export type Hooks = Readonly<Partial<Record<HookKind, readonly Hook[]>>>;

/** Compose waits without limit, but a hook that hangs must not hold up a drain for good. */
const leastPreStopLimitMs = 60_000;

/** Returns how long all `pre_stop` hooks together may take. As with Compose, the grace period begins after them. */
export function preStopLimitMs(hooks: Hooks | undefined, graceMs: number): number {
  return hooks?.pre_stop?.length ? Math.max(leastPreStopLimitMs, graceMs) : 0;
}

export function hasPrivilegedHook(hooks: Hooks = {}): boolean {
  return Object.values(hooks).some((list) => list.some(({ privileged }) => privileged));
}

const isText = (value: unknown) => typeof value === 'string';
const isTexts = (value: unknown) => Array.isArray(value) && value.every(isText);

function isHook({ command, environment = [], user = '', working_dir = '', privileged, ...rest }: Hook) {
  const hasTexts = isTexts(command) && isTexts(environment) && isTexts([user, working_dir]);
  const hasFlag = privileged === undefined || typeof privileged === 'boolean';
  return hasTexts && hasFlag && command.length > 0 && Object.keys(rest).length === 0;
}

/** Returns undefined for text that is not a valid value of the label. */
export function readHooks(json: string): Hooks | undefined {
  try {
    const hooks = JSON.parse(json) as Hooks;
    const isValid = Object.entries(hooks).every(
      ([kind, list]) => hookKinds.includes(kind as HookKind) && list.every(isHook),
    );
    return isValid && Object.keys(hooks).length > 0 ? hooks : undefined;
  } catch {
    return undefined;
  }
}
