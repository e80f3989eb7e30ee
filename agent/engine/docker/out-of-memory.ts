/**
 * Tells why the kernel has killed a container's process. In: the kernel's log, and the engine's answers. Out: each container's last kill, and those that the whole node has caused.
 * The engine has one flag for those and for a container's own limit, and with cgroup v1 it sets that flag for the victim's neighbours too.
 */
import { closeSync, constants, openSync, readSync } from 'node:fs';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { killedExitCode } from '../engine.ts';
import type { InspectAnswer } from './container-state.ts';

/** A busy engine may take up to a second after a container exits to record that the container ran out of memory. */
export const outOfMemoryRetryMs = [50, 250, 700];
/** Within this time after a container exits, the engine has recorded the container's final state. */
const recentEndMs = 2_000;
/** The kernel refuses to return a record in parts. */
const longestRecordBytes = 8_192;
const rememberedContainers = 1_000;

/** Whether the container may have been killed for exceeding its memory limit, although the engine has not recorded that yet. */
export function mayBeOutOfMemory({ State, HostConfig }: InspectAnswer, now: number): boolean {
  const { ExitCode, OOMKilled, FinishedAt = '' } = State;
  if (ExitCode !== killedExitCode || OOMKilled === true || !HostConfig?.Memory) return false;
  return Math.abs(now - Date.parse(FinishedAt)) < recentEndMs;
}

/** Returns the id of the container whose process a record of /dev/kmsg names as killed, unless the container's own limit was the cause. */
export function victimOf(record: string): string | undefined {
  const { fullGroup, containerIds } = killIn(record);
  return containerIds.find((id) => !fullGroup.includes(id));
}

function killIn(record: string): { fullGroup: string; containerIds: string[] } {
  // Only the kernel can write a record with a priority below 8.
  const [, fullGroup = '', victimGroup = ''] =
    /^[0-7],[^;]*;oom-kill:.*?(?:,oom_memcg=([^,]*))?,task_memcg=([^,]*)/.exec(record) ?? [];
  // A container's cgroup has its id in the path. The node itself may be a container too.
  return { fullGroup, containerIds: victimGroup.match(/[0-9a-f]{64}/g) ?? [] };
}

export class NodeKills {
  readonly #clock: Clock;
  /** The time of each container's last kill, in ms since the epoch. The records' own times drift, so it is the time of reading. */
  readonly #killedAt = new Map<string, number>();
  /** The same, but with the kills at a container's own limit. */
  readonly #anyKillAt = new Map<string, number>();
  readonly #buffer = Buffer.alloc(longestRecordBytes);
  #log: number | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Follows the kernel's log from now until `signal` aborts. A node that is a container may not be allowed to. */
  follow(signal: AbortSignal, path = '/dev/kmsg'): void {
    if (this.#log !== undefined || signal.aborted) return;
    try {
      this.#log = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
    } catch {
      return;
    }
    this.#newRecords();
    signal.addEventListener('abort', () => {
      closeSync(this.#log!);
      this.#log = undefined;
    });
  }

  all(): ReadonlyMap<string, number> {
    this.#readKills();
    return this.#killedAt;
  }

  /** When a process of the container's last run was last killed, for whichever limit. */
  lastKillAt({ Id, State }: InspectAnswer): number | undefined {
    this.#readKills();
    const at = this.#anyKillAt.get(Id);
    return at !== undefined && at >= Date.parse(State.StartedAt ?? '') ? at : undefined;
  }

  #readKills(): void {
    for (const record of this.#newRecords()) {
      const victim = victimOf(record);
      if (victim) remember(this.#killedAt, victim, this.#clock.now());
      for (const id of killIn(record).containerIds) remember(this.#anyKillAt, id, this.#clock.now());
    }
  }

  /** Whether a process of the container's last run was killed. */
  hasHit({ Id, State, HostConfig }: InspectAnswer): boolean {
    const { StartedAt = '', FinishedAt = '', OOMKilled, ExitCode } = State;
    if ((this.all().get(Id) ?? Number.NEGATIVE_INFINITY) >= Date.parse(StartedAt)) return true;
    // The log lacks the kills before this process began, and the kernel leaves out some when there are many.
    const hasNoOtherCause = OOMKilled === true && ExitCode === killedExitCode && !HostConfig?.Memory;
    if (hasNoOtherCause) remember(this.#killedAt, Id, Date.parse(FinishedAt));
    return hasNoOtherCause;
  }

  #newRecords(): string[] {
    const records: string[] = [];
    while (this.#log !== undefined) {
      try {
        const bytes = readSync(this.#log, this.#buffer);
        if (bytes === 0) break;
        records.push(this.#buffer.toString('utf8', 0, bytes));
      } catch (error) {
        // EPIPE says that records were overwritten, and the next read continues after them. EAGAIN is the end.
        if ((error as NodeJS.ErrnoException).code !== 'EPIPE') break;
      }
    }
    return records;
  }
}

function remember(times: Map<string, number>, id: string, at: number): void {
  times.delete(id);
  times.set(id, at);
  if (times.size > rememberedContainers) times.delete(times.keys().next().value!);
}
