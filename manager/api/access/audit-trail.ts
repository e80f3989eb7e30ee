/** Creates the records of the audit log, and passes them to the cluster's log and to this daemon's file or syslog. */
import type { AuditRecord } from '../../../proto/objects/access.ts';
import { newId } from '../../../proto/objects/ids.ts';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import { auditedChanges } from '../../model/access/audited-changes.ts';
import type { Change } from '../../model/change.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';

/** The user and address that sent a request, and the request itself. */
export type Origin = Pick<AuditRecord, 'User' | 'Address' | 'Request'>;
export type Outcome = Pick<AuditRecord, 'Result' | 'Reason'> & Partial<Pick<AuditRecord, 'Changes'>>;

export interface AuditOptions {
  /** This host's name. */
  readonly node: string;
  /** Receives the audit record of each request that this daemon handled. */
  readonly output?: ((record: AuditRecord) => void) | undefined;
}

const maxQueued = 200;
const longestText = 500;
/** Limits the size of a record's changes, so that one large record, such as an import's, can't displace all other records. */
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

  /** Whether this node stores audit records. Workers don't, because they have no copy of the cluster's log. */
  keepsRecords(): boolean {
    return this.#options.output !== undefined || this.#host.membership().kind === 'manager';
  }

  /** Commits changes and their audit record in one log entry, so that neither is ever stored alone. */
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
      // After a 503 the changes may still have been applied. All other errors guarantee that nothing changed.
      if (isShoalError(error) && error.httpStatus === 503) {
        this.add(origin, { Result: 'failed', Reason: error.message, Changes: record.Changes });
      }
      throw error;
    }
  }

  /** Records a request that wrote no log entry. The response doesn't wait for the record, so the request works without a quorum. */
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

  /** Stores the queued records. Only one log entry is proposed at a time, so a flood of refused requests can't flood the log. */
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
      if (this.#dropped > 0) this.#warn(this.#dropped, 'too many records arrived at once');
      this.#dropped = 0;
    }
    this.#isStoring = false;
  }

  #warn(records: number, error: string): void {
    this.#host.log.warn(
      { records, error },
      "records may be missing from the cluster's audit log; shoald --audit-log keeps all of them",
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
