/** The scope of one request by a known caller. Handlers get a cluster that enforces the caller's rights and audits changes. */

import { problemFor } from '../../../proto/api/problems.ts';
import type { Caller } from '../../../proto/objects/access.ts';
import { raisedLimitsOf } from '../../../proto/options/raised-limits.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { TaskExec } from '../../exec/task-exec.ts';
import { refusalOfChanges, refusalOfExec } from '../../model/access/change-rights.ts';
import { checkClusterSecrets } from '../../model/access/cluster-secrets.ts';
import { audienceOf, seesProblem } from '../../model/access/visibility.ts';
import type { Change } from '../../model/change.ts';
import { checkRouteChanges } from '../../routes/change-checks.ts';
import { checkDnsHookChanges } from '../../routes/dns-hook-checks.ts';
import type { ManagedCluster } from '../api-host.ts';
import type { RequestScope } from '../http/request.ts';
import { checkVolumeOptions } from '../validation/volume-options.ts';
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

  /** Throws 'permission-denied' with the message `refusal`. Does nothing if `refusal` is undefined. */
  require(refusal: string | undefined): void {
    if (refusal === undefined) return;
    this.record({ Result: 'refused', Reason: refusal });
    throw new ShoalError('permission-denied', refusal);
  }

  /** Whether the request's audit record is already written, or is being committed together with its changes. */
  get isRecorded(): boolean {
    return this.#isRecorded;
  }

  /** Writes the request's audit record, unless the request is already recorded. */
  record(outcome: Outcome): void {
    if (!this.#isRecorded) void this.#origin.then((origin) => this.#trail.add(origin, outcome));
    this.#isRecorded = true;
  }

  restrict(cluster: ManagedCluster): ManagedCluster {
    const { caller } = this;
    const { store } = cluster;
    const check = (changes: readonly Change[]): void => {
      this.require(refusalOfChanges(store, caller, changes));
      checkRouteChanges(store, changes, {
        raised: caller.Role === 'admin' ? raisedLimitsOf(store.cluster()) : undefined,
        stacks: caller.Stacks,
      });
      checkDnsHookChanges(store, changes);
      checkClusterSecrets(store, changes);
      checkVolumeOptions(store, changes);
    };
    return {
      ...cluster,
      store:
        caller.Role === 'admin' ? store : filteredStore(store, caller, this.#isRead ? 'reading' : 'changing'),
      commands: this.#commands(cluster),
      problems: () =>
        cluster
          .problems()
          .filter((problem) => seesProblem(store, caller, problem))
          .map((problem) => problemFor(audienceOf(caller), problem)),
      notes: () => cluster.notes().filter((note) => seesProblem(store, caller, note)),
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

  /** Checks access for `create` only. Requests for existing exec sessions are checked by path, because some bypass the handlers. */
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
        // Only the program is recorded, because its arguments may contain passwords.
        const program = /^[\w./-]{0,100}/.exec(command.command[0] ?? '')![0];
        const { forwardedPort } = command;
        const purpose = forwardedPort ? `forwarded port: ${forwardedPort}` : `program: ${program}`;
        this.record({
          Result: 'done',
          Changes: [{ Action: 'create', Kind: 'exec', Name, Difference: [purpose] }],
        });
        return id;
      },
    };
  }
}
