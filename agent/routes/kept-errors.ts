/**
 * Keeps failed requests in groups, so that one group's errors don't displace another's. Pure. In: errors, and the host names of the routes that they
 * belong to. Out: a bounded number of them, and the time since which none was dropped.
 */
import type { NodeRouteRequest } from '../../proto/api/routes.ts';

export const maxErrorsPerGroup = 1_000;
/** About 5 MB of memory. Above this number, the largest groups shrink. */
export const maxErrors = 10_000;
/** Only routes add groups, but removed services leave theirs behind. */
export const maxGroups = 1_000;
/** An error begins a series if its group had none for this long. */
const quietMicros = 10 * 60 * 1e6;
/** A group keeps one older error that began a series for this many recent ones. The first error often shows the cause. */
const errorsPerFirst = 10;

export interface KeptRequest {
  /** The same in both of HAProxy's rings. */
  readonly id: string;
  readonly endMicros: number;
  readonly isError: boolean;
  readonly request: NodeRouteRequest;
}

export interface ErrorGroup {
  /** A route's host name or wildcard, or '' for all names without a route. A visitor can't choose it. */
  readonly site: string;
  readonly serviceId: string;
  /** Whether the statuses are 5xx. Any visitor can cause the other errors, by closing a connection. */
  readonly isServerError: boolean;
  errors: (KeptRequest & { readonly isFirst: boolean })[];
  /** No error was dropped since then. */
  completeSinceMicros: number;
}

export interface SavedErrors {
  readonly groups: readonly ErrorGroup[];
  readonly completeSinceMicros: number;
}

const keyOf = ({ site, serviceId, isServerError }: Omit<ErrorGroup, 'errors' | 'completeSinceMicros'>) =>
  `${site} ${serviceId} ${isServerError}`;

export class KeptErrors {
  /** The group whose last error is the oldest comes first. */
  readonly #groups: Map<string, ErrorGroup>;
  #completeSinceMicros: number;

  constructor({ groups, completeSinceMicros }: SavedErrors) {
    this.#groups = new Map(groups.map((group) => [keyOf(group), group]));
    this.#completeSinceMicros = completeSinceMicros;
  }

  get saved(): SavedErrors {
    return { groups: [...this.#groups.values()], completeSinceMicros: this.#completeSinceMicros };
  }

  get all(): KeptRequest[] {
    return [...this.#groups.values()].flatMap(({ errors }) => errors);
  }

  /** Returns the time since which no error of the chosen groups was dropped. */
  completeSinceMicros(isChosen: (group: ErrorGroup) => boolean): number {
    const chosen = [...this.#groups.values()].filter(isChosen);
    return Math.max(this.#completeSinceMicros, ...chosen.map((group) => group.completeSinceMicros));
  }

  /** Records that errors of unknown groups are missing before this time. */
  noteGap(untilMicros: number): void {
    this.#completeSinceMicros = Math.max(this.#completeSinceMicros, untilMicros);
  }

  add(errors: readonly KeptRequest[], siteOf: (host: string) => string): void {
    for (const error of errors) {
      const { Host, ServiceID, Status } = error.request;
      const names = { site: siteOf(Host), serviceId: ServiceID, isServerError: Status >= 500 };
      const key = keyOf(names);
      const group = this.#groups.get(key) ?? { ...names, errors: [], completeSinceMicros: 0 };
      const isFirst = error.endMicros - (group.errors.at(-1)?.endMicros ?? -Infinity) > quietMicros;
      group.errors.push({ ...error, isFirst });
      this.#groups.delete(key);
      this.#groups.set(key, group);
    }
    this.#trim();
  }

  #trim(): void {
    for (const [key, { errors }] of this.#groups) {
      if (this.#groups.size <= maxGroups) break;
      this.noteGap(errors.at(-1)!.endMicros);
      this.#groups.delete(key);
    }
    const groups = [...this.#groups.values()];
    const totalWith = (limit: number) =>
      groups.reduce((sum, { errors }) => sum + Math.min(errors.length, limit), 0);
    let limit = maxErrorsPerGroup;
    while (totalWith(limit) > maxErrors) limit = Math.floor(0.9 * limit);
    for (const group of groups) if (group.errors.length > limit) shrink(group, limit);
  }
}

function shrink(group: ErrorGroup, limit: number): void {
  const older = group.errors.slice(0, -limit);
  const firsts = older.filter(({ isFirst }) => isFirst).slice(-Math.ceil(limit / errorsPerFirst));
  if (firsts.length === older.length) return;
  const recent = group.errors.slice(-limit);
  group.errors = [...firsts, ...recent];
  group.completeSinceMicros = recent[0]!.endMicros;
}
