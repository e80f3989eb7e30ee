/** Makes the records of the audit log, and passes them to the cluster's log and to this daemon's file or syslog. */
import type { AuditRecord } from '../../../proto/objects/access.ts';
import { newId } from '../../../proto/objects/ids.ts';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import { auditedChanges } from '../../model/access/audited-changes.ts';
import type { Change } from '../../model/change.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';

/** Who sent which request. */
export type Origin = Pick<AuditRecord, 'User' | 'Address' | 'Request'>;
export type Outcome = Pick<AuditRecord, 'Result' | 'Reason'> & Partial<Pick<AuditRecord, 'Changes'>>;

export interface AuditOptions {
  /** This host's name. */
  readonly node: string;
  /** Gets the record of each request that this daemon handled. */
  readonly output?: ((record: AuditRecord) => void) | undefined;
}

const maxQueued = 200;
const longestText = 500;
/** One stored record, such as that of an import, must not take the room of all others. */
const longestChanges = 32_000;

export class AuditTrail {
  readonly #host: ApiHost;
  readonly #options: AuditOptions;
  readonly #waiting: AuditRecord[] = [];
  #dropped = 0;
  #isStoring = false;

  constructor(host: ApiHost, options: AuditOptions) {
    this.#host = host;
    this.#options = options;
  }

  /** Workers have no log of the cluster. */
  keepsRecords(): boolean {
    return this.#options.output !== undefined || this.#host.membership().kind === 'manager';
  }

  /** Commits changes and their record in one log entry, so that there is never one without the other. */
  async commit(cluster: ManagedCluster, origin: Origin, changes: readonly Change[]): Promise<number> {
    const record = this.#recordOf(origin, {
      Result: 'done',
      Changes: auditedChanges(cluster.store, changes),
    });
    try {
      const index = await cluster.propose(changes, [storedForm(record)]);
      this.#options.output?.(record);
      return index;
    } catch (error) {
      // After the other errors it is certain that nothing changed.
      if (isShoalError(error) && error.httpStatus === 503) {
        this.add(origin, { Result: 'failed', Reason: error.message, Changes: record.Changes });
      }
      throw error;
    }
  }

  /** Records a request that made no log entry. The response does not wait for it, so it works without a quorum. */
  add(origin: Origin, outcome: Outcome): void {
    const record = this.#recordOf(origin, outcome);
    this.#options.output?.(record);
    if (this.#waiting.length < maxQueued) this.#waiting.push(storedForm(record));
    else this.#dropped += 1;
    if (!this.#isStoring) void this.#store();
  }

  #recordOf({ User, Address, Request }: Origin, { Result, Reason, Changes = [] }: Outcome): AuditRecord {
    return {
      ID: newId(this.#host.random),
      Time: new Date(this.#host.clock.now()).toISOString(),
      User: User.slice(0, longestText),
      Address,
      Node: this.#options.node,
      Request: Request.slice(0, longestText),
      Result,
      ...(Reason !== undefined && { Reason: Reason.slice(0, longestText) }),
      Changes,
    };
  }

  /** One entry at a time, however many requests are refused. */
  async #store(): Promise<void> {
    this.#isStoring = true;
    while (this.#waiting.length > 0) {
      const records = this.#waiting.splice(0);
      const membership = this.#host.membership();
      try {
        if (membership.kind === 'manager') await membership.cluster.propose([], records);
      } catch (error) {
        this.#warn(records.length, messageOf(error));
      }
      if (this.#dropped > 0) this.#warn(this.#dropped, 'too many at once');
      this.#dropped = 0;
    }
    this.#isStoring = false;
  }

  #warn(records: number, error: string): void {
    this.#host.log.warn(
      { records, error },
      "records may be missing in the cluster's audit log; shoald --audit-log keeps all of them",
    );
  }
}

function storedForm(record: AuditRecord): AuditRecord {
  let characters = 0;
  const Changes = record.Changes.filter((change) => {
    characters += JSON.stringify(change).length;
    return characters <= longestChanges;
  });
  const leftOut = record.Changes.length - Changes.length;
  return leftOut === 0 ? record : { ...record, Changes, Reason: `${leftOut} more objects are not listed` };
}
