/** Waits for the services that an operation on volumes has stopped, and fails the command if it leaves one of them down. */
import type { Progress, ProgressQuery, ServiceProgress } from '../../../proto/api/progress.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { oneLine, printNote } from '../../output/output.ts';
import { progressLine } from '../../output/progress-line.ts';
import { afterElection, fetchProgress, waitError, waitFor, withAdvice } from '../progress/wait.ts';
import { getVolume } from './volume-requests.ts';

const longestWaitMs = 120_000;

export class RestartedServices {
  readonly #context: Context;
  readonly #before: readonly ServiceProgress[];

  private constructor(context: Context, before: readonly ServiceProgress[]) {
    this.#context = context;
    this.#before = before;
  }

  /** Call this before the operation. It notes the state of the services of a volume, and of the volumes that are mounted with it. */
  static async of(context: Context, name: string): Promise<RestartedServices> {
    const read = async () => {
      const { PlacedWith } = await getVolume(context.client(), name);
      return serversOf(await fetchProgress(context, await usersOf(context, [name, ...PlacedWith])));
    };
    // The operation may create the volume, and explains any other fault better.
    return new RestartedServices(context, await read().catch(() => []));
  }

  get didAnyRun(): boolean {
    return this.#before.some(({ Done }) => Done > 0);
  }

  /** Call this after the operation. A service that didn't run before, and hasn't been started since, only gets a note. */
  async requireRunning(volumes: readonly string[], flags: { readonly quiet?: boolean }): Promise<void> {
    const after = await this.#waitForStarts(volumes, flags).catch((cause: unknown) => {
      const message = `the operation on the data has succeeded, but the state of its services can't be read: ${messageOf(cause)}`;
      throw new ShoalError('failed-precondition', message, { cause });
    });
    const running = (services: readonly ServiceProgress[], id: string) =>
      services.reduce((sum, { ID, Done }) => sum + (ID === id ? Done : 0), 0);
    const isLeftDown = ({ ID, Fault }: ServiceProgress) =>
      running(after, ID) < running(this.#before, ID) || Fault !== 'blocked';
    const missing = after.filter(({ Done, Total }) => Done < Total);
    const services = [...new Map(missing.map((service) => [service.ID, service])).values()];
    for (const service of services.filter((service) => !isLeftDown(service)))
      printNote(withAdvice(sentenceOf(service), [whyRemedy(service)]));
    const down = services.filter(isLeftDown);
    if (down.length === 0) return;
    const head = 'the operation on the data has succeeded, but it has left a service down.';
    throw waitError([head, ...down.map(sentenceOf)].join('\n'), down.map(whyRemedy));
  }

  async #waitForStarts(volumes: readonly string[], flags: { readonly quiet?: boolean }) {
    const context = this.#context;
    const line = progressLine(context, flags);
    const late = new AbortController();
    const timer = context.clock.after(longestWaitMs, () => late.abort());
    let last: ServiceProgress[] | undefined;
    const onProgress = (progress: Progress) => {
      last = serversOf(progress);
      const starting = last.find(({ State }) => State === 'waiting');
      if (starting) line.show({ Text: `waiting for service ${starting.Name} to start` });
    };
    try {
      const query = await afterElection(context, () => usersOf(context, volumes));
      if (query.services?.length === 0) return [];
      await waitFor(context, query, { onProgress, signal: late.signal });
    } finally {
      timer.cancel();
      line.clear();
    }
    if (!last) throw new ShoalError('timeout', `no answer within ${longestWaitMs / 1000} s`);
    return last as ServiceProgress[];
  }
}

async function usersOf(context: Context, names: readonly string[]): Promise<ProgressQuery> {
  const volumes = await Promise.all(names.map((name) => getVolume(context.client(), name)));
  const users = volumes.flatMap(({ Users }) => Users);
  const places = users.map(({ ServiceID, Slot }) =>
    Slot === undefined ? ServiceID : `${ServiceID}/${Slot}`,
  );
  return { goal: 'restarted', services: [...new Set(places)] };
}

function serversOf({ Services }: Progress): ServiceProgress[] {
  return Services.filter(({ Idle, IsJob }) => !Idle && !IsJob);
}

function sentenceOf({ Name, State, Reason }: ServiceProgress): string {
  if (State === 'waiting') return `Service ${Name} is still starting.`;
  return `Service ${Name} is not running${Reason ? `: ${oneLine(Reason)}` : ''}.`;
}

function whyRemedy({ Name }: ServiceProgress) {
  return readOnly('to see why', `${shoal} service why ${Name}`);
}
