/**
 * Reads a container's health check from its configuration, and runs it once as a command in the container, as
 * the engine does. In: the container's configuration. Out: whether the check passed, and its output. The
 * engine does not record these runs.
 */
import type { Duplex } from 'node:stream';
import { frames } from '../../proto/engine/stream-frames.ts';
import { type Clock, poll } from '../../proto/runtime/runtime.ts';
import type { ContainerHealthCheck, EngineExecs } from './engine.ts';

/** The part of a container's Config that defines its health check. `Test` comes from the image unless the request sets it. */
export interface HealthConfig {
  readonly Healthcheck?: {
    readonly Test?: readonly string[] | null;
    readonly Timeout?: number;
    readonly Retries?: number;
    readonly StartInterval?: number;
  } | null;
  readonly Shell?: readonly string[] | null;
}

const engineShell = ['/bin/sh', '-c'];
/** The engine's default timeout for a health check. */
const defaultTimeoutMs = 30_000;
const outputLength = 300;
/** After a command's output has ended, the engine needs a moment to report the exit code. */
const exitCodeRetryMs = 20;
const exitCodeWaitMs = 5_000;

/** Returns a container's health check, or undefined if it has none. */
export function healthCheckOf({ Healthcheck, Shell }: HealthConfig): ContainerHealthCheck | undefined {
  const [kind, ...words] = Healthcheck?.Test ?? [];
  if (kind !== 'CMD' && kind !== 'CMD-SHELL') return undefined;
  return {
    command: kind === 'CMD' ? words : [...(Shell?.length ? Shell : engineShell), ...words],
    timeoutMs: Healthcheck?.Timeout ? Healthcheck.Timeout / 1e6 : defaultTimeoutMs,
    hasStartInterval: (Healthcheck?.StartInterval ?? 0) > 0,
  };
}

/** Runs the health check once. A timeout counts as a failed check. Throws the engine's error when the check can't be run. */
export async function runHealthCheck(
  execs: EngineExecs,
  containerId: string,
  { command, timeoutMs }: ContainerHealthCheck,
  clock: Clock,
): Promise<{ readonly hasPassed: boolean; readonly output: string }> {
  const defaults = { env: [], user: '', workingDir: '', detachKeys: '' };
  const request = { ...defaults, command, stdin: false, stdout: true, stderr: true };
  const id = await execs.create(containerId, { ...request, tty: false, privileged: false });
  const stream = await execs.start(id, false);
  let isLate = false;
  const timer = clock.after(timeoutMs, () => {
    isLate = true;
    stream.destroy();
  });
  try {
    const output = await outputOf(stream);
    if (isLate) return { hasPassed: false, output: `the check took more than ${timeoutMs} ms` };
    const pace = { clock, everyMs: exitCodeRetryMs, timeoutMs: exitCodeWaitMs };
    const { isRunning, exitCode } = await poll(
      pace,
      () => execs.inspect(id),
      (state) => !state.isRunning,
    );
    return { hasPassed: !isRunning && exitCode === 0, output };
  } finally {
    timer.cancel();
    stream.destroy();
  }
}

/** Returns the last part of a command's output. */
export async function outputOf(stream: Duplex): Promise<string> {
  let output = '';
  const decoder = new TextDecoder();
  try {
    for await (const { data } of frames(stream)) {
      output = (output + decoder.decode(data, { stream: true })).slice(-outputLength);
    }
  } catch {
    // The connection broke; the engine reports how the command ended.
  }
  return output.trim();
}
