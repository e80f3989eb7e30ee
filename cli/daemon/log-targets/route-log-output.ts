/** Writes the requests of routes to a file or to syslog, one line of JSON each (--route-log). */

import type { NodeRouteRequest } from '../../../proto/api/routes.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { ClockAndLog } from '../../../proto/runtime/runtime.ts';
import { openLogTarget } from './log-target.ts';

/** A target that is down must not fill the daemon's log with a line for each request. */
const reportEveryMs = 60_000;

/** Throws UsageError when the target can't be used. */
export function openRouteLogOutput(
  text: string,
  Node: string,
  { clock, log }: ClockAndLog,
): (requests: readonly NodeRouteRequest[]) => void {
  let reportAtMs = 0;
  const source = { flag: '--route-log', tag: 'shoal-routes', facility: 'local0' } as const;
  const write = openLogTarget(text, source, clock, (error) => {
    if (clock.monotonicMs() < reportAtMs) return;
    reportAtMs = clock.monotonicMs() + reportEveryMs;
    log.error(
      { error: messageOf(error) },
      `can't write to --route-log ${text}; that log will lack some requests`,
    );
  });
  return (requests) => write(requests.map((request) => JSON.stringify({ ...request, Node })));
}
