/** One request of a known caller: its routes get a cluster that enforces the caller's rights and records what is done. */

import type { Caller } from '../../../proto/objects/access.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { TaskExec } from '../../exec/task-exec.ts';
import { refusalOfChanges, refusalOfExec } from '../../model/access/change-rights.ts';
import { seesProblem } from '../../model/access/visibility.ts';
import type { Change } from '../../model/change.ts';
import { checkRouteChanges } from '../../routes/change-checks.ts';
import type { ManagedCluster } from '../api-host.ts';
import type { RequestScope } from '../http/request.ts';
import type { AuditTrail, Origin, Outcome } from './audit-trail.ts';
import { filteredStore } from './filtered-store.ts';

export class CallerScope implements RequestScope {
  readonly caller: Caller;
  readonly #origin: Promise<Origin>;
  readonly #trail: AuditTrail;
  readonly #isRead: boolean;
  #isRecorded = false;

  constructor(caller: Caller, origin: Promise<Origin>, trail: AuditTrail, isRead: boolean) {
    this.caller = caller;
    this.#origin = origin;
    this.#trail = trail;
    this.#isRead = isRead;
  }

  /** Throws 'permission-denied' when there is a refusal. */
  require(refusal: string | undefined): void {
    if (refusal === undefined) return;
    this.record({ Result: 'refused', Reason: refusal });
    throw new ShoalError('permission-denied', refusal);
  }

  /** Whether the request has its record, or is committing changes with it. */
  get isRecorded(): boolean {
    return this.#isRecorded;
  }

  /** Records the request, unless it has its record. */
  record(outcome: Outcome): void {
    if (!this.#isRecorded) void this.#origin.then((origin) => this.#trail.add(origin, outcome));
    this.#isRecorded = true;
  }

  restrict(cluster: ManagedCluster): ManagedCluster {
    const { caller } = this;
    const { store } = cluster;
    const check = (changes: readonly Change[]): void => {
      this.require(refusalOfChanges(store, caller, changes));
      checkRouteChanges(store, changes);
    };
    return {
      ...cluster,
      store:
        caller.Role === 'admin' ? store : filteredStore(store, caller, this.#isRead ? 'reading' : 'changing'),
      commands: this.#commands(cluster),
      problems: () => cluster.problems().filter((problem) => seesProblem(store, caller, problem)),
      preview: (changes) => {
        check(changes);
        return cluster.preview(changes);
      },
      propose: async (changes) => {
        const origin = await this.#origin;
        check(changes);
        this.#isRecorded = true;
        return this.#trail.commit(cluster, origin, changes);
      },
    };
  }

  /** Requests for a session that exists are checked by their path, because some of them reach no route. */
  #commands({ commands, store }: ManagedCluster): TaskExec {
    return {
      has: (id) => commands.has(id),
      inspect: (id) => commands.inspect(id),
      start: (...args) => commands.start(...args),
      resize: (...args) => commands.resize(...args),
      create: async (target, command) => {
        const task = store.get('task', target.id);
        this.require(refusalOfExec(store, this.caller, task, command.privileged));
        const id = await commands.create(target, command);
        const Name = `${store.get('service', task?.ServiceID)?.Spec.Name}.${task?.Slot ?? target.nodeName}`;
        // The arguments may have passwords.
        const program = /^[\w./-]{0,100}/.exec(command.command[0] ?? '')![0];
        this.record({
          Result: 'done',
          Changes: [{ Action: 'create', Kind: 'exec', Name, Difference: [`program: ${program}`] }],
        });
        return id;
      },
    };
  }
}
