/** Reads how much CPU time and memory the programs on a lab host use. */
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type { LabHost } from '../lab/lab.ts';

export interface Usage {
  readonly processes: number;
  readonly cpuMs: number;
  /** Resident memory in MB. Shared pages count once for each process. */
  readonly resident: number;
  /** Anonymous memory in MB, which excludes mapped files such as the executable. */
  readonly anonymous: number;
}

const tickMs = 10;

/** Adds up the usage of all processes on the host whose executable has the name `program`. */
export function usageOf(host: LabHost, program: string): Usage {
  const processes = processesOn(host).filter((one) => one.program === program);
  const sum = (valueIn: (one: (typeof processes)[number]) => number) =>
    processes.reduce((total, one) => total + valueIn(one), 0);
  const megabytes = (field: string) =>
    sum(({ status }) => Number(new RegExp(`${field}:\\s*(\\d+)`).exec(status)?.[1] ?? 0) / 1024);
  return {
    processes: processes.length,
    cpuMs: sum(({ fields }) => (Number(fields[11]) + Number(fields[12])) * tickMs),
    resident: megabytes('VmRSS'),
    anonymous: megabytes('RssAnon'),
  };
}

/** The CPU time of all processes on the host, including those that have ended. Containers don't count. */
export function cpuMsOfHost(host: LabHost): number {
  const ticks = processesOn(host).flatMap(({ fields }) => fields.slice(11, 15));
  return ticks.reduce((total, one) => total + Number(one) * tickMs, 0);
}

function processesOn(host: LabHost): { program: string; fields: string[]; status: string }[] {
  const init = Number.parseInt(readFileSync(join(dirname(host.dockerSocket), 'pid'), 'utf8'), 10);
  const namespace = readlinkSync(`/proc/${init}/ns/pid`);
  return readdirSync('/proc').flatMap((pid) => {
    try {
      if (readlinkSync(`/proc/${pid}/ns/pid`) !== namespace) return [];
      const program = basename(readlinkSync(`/proc/${pid}/exe`));
      const read = (name: string) => readFileSync(`/proc/${pid}/${name}`, 'utf8');
      return [{ program, fields: read('stat').split(') ').at(-1)!.split(' '), status: read('status') }];
    } catch {
      // The entry is not a process, or the process has exited.
      return [];
    }
  });
}
