/**
 * Compares a compiled stack with the cluster and returns the changes that deploy it, for one log entry, so that a
 * stack is deployed completely or not at all.
 *
 * In: the store, the compiled specs. Out: changes and a summary; no changes when nothing differs. All conflicts are
 * found before anything changes, and are reported with their lines.
 */

import type { CompiledStack, DeployRecord, StackObjectKind } from '../../proto/api/stacks.ts';
import type { ConfigId, NetworkId, NewId, RevisionId, SecretId } from '../../proto/objects/ids.ts';
import {
  type Config,
  type ConfigSpec,
  type Labels,
  type NetworkSpec,
  type Secret,
  type SecretSpec,
  type Service,
  type ServiceSpec,
  stackLabel,
} from '../../proto/objects/objects.ts';
import { type CarefulUpdate, isPaused } from '../../proto/objects/service.ts';
import { sameServiceSpec, sameValue } from '../../proto/objects/spec-normalization.ts';
import { backupSettingsOf } from '../../proto/options/backup-options.ts';
import { routeLabel } from '../../proto/routes/route.ts';
import { type ErrorCode, isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import { plainShoal, shoal } from '../../proto/syntax/recommended-commands.ts';
import { type Change, newMeta } from '../model/change.ts';
import { hasUpdateRecovered } from '../model/judge/faults.ts';
import { describePortConflict, describeSubnetConflict } from '../model/networks/conflicts.ts';
import { withAuthFor } from '../model/routes/route-auth.ts';
import { blockedUpdateWarning } from '../model/services/blocked-replacement.ts';
import {
  type DataKind,
  replaceObject,
  rotateService,
  withVersions,
} from '../model/services/config-secret-versions.ts';
import { dependencyCycle, describeCycle } from '../model/services/dependencies.ts';
import { withAutoscaledReplicas } from '../model/services/replica-count.ts';
import {
  createServiceChanges,
  deployedByShoal,
  resumed,
  updateServiceChanges,
} from '../model/services/service-changes.ts';
import { carefulAfter } from '../model/services/update-style.ts';
import type { View } from '../model/view.ts';
import { withDataRules } from './data-rules.ts';
import {
  emptySummary,
  type NewDeployment,
  newStack,
  type StackChanges,
  withDeployment,
} from './deployments.ts';
import {
  checkMerged,
  fileSettingsOf,
  withFlagAddresses,
  withFlagSettings,
  withProtectionOf,
  withSettingsOf,
} from './flag-settings.ts';
import { dataIdsOf, dataKinds, engineNetworks, type ReferenceKind, withIds } from './references.ts';
import { sameNetwork, withStoredValues } from './stored-values.ts';

/** Additional checks of specs. They throw a ShoalError. */
export interface SpecChecks {
  service(spec: ServiceSpec): void;
  network(spec: NetworkSpec): void;
  secret(spec: SecretSpec): void;
  config(spec: ConfigSpec): void;
}

export interface PlanOptions {
  /** Whether services that are no longer in the files are removed. */
  readonly prune: boolean;
  /** Whether only some services of the files were selected. Such a deploy is recorded only if it changes a service. */
  readonly isPartial?: boolean;
  /** If the specs come from edit.ts, those that the edited file gives. Services then keep their versions of the secrets and configs that the request lacks. */
  readonly editedSpecs?: readonly ServiceSpec[] | undefined;
  readonly record?: DeployRecord;
  /** Whether a failure undoes everything, or nothing. Undefined asks for the default. */
  readonly rollsBack?: boolean | undefined;
  /** The marks of the services, by their names. Only the request still shows which fields of `update_config` the files have. */
  readonly careful?: ReadonlyMap<string, CarefulUpdate>;
  /** See NewDeployment. */
  readonly user?: string | undefined;
  readonly backups?: NewDeployment['backups'];
  /** The current time, in ms since the epoch. */
  readonly now: number;
  readonly newId: NewId;
  /** The author of the deployment. */
  readonly by?: string;
  /** The author's name. Set only if the author may not see the secrets and configs of other stacks. */
  readonly limitedUser?: string | undefined;
  /** Additional checks of specs. Their errors are reported with the spec's line in the file. */
  readonly check?: Partial<SpecChecks>;
}

/**
 * Returns the changes that deploy `compiled` as stack `stackName`. `source` is stored with the stack and must not contain
 * secrets. Throws a ShoalError with a line for each problem: 'not-supported' for unsupported features, 'already-exists' for names
 * that are in use outside the stack, and 'invalid-argument' for anything else.
 */
export function planStack(
  view: View,
  stackName: string,
  compiled: CompiledStack,
  source: string,
  options: PlanOptions,
): StackChanges {
  if (compiled.refusals.length > 0) throw new ShoalError('not-supported', compiled.refusals.join('\n'));
  const plan = new Plan(view, stackName, compiled, options);
  for (const spec of compiled.networks) plan.network(spec);
  for (const spec of compiled.secrets) plan.data('secret', spec);
  for (const spec of compiled.configs) plan.data('config', spec);
  for (const spec of compiled.services) plan.service(spec);
  plan.checkDependencies(compiled.services);
  plan.prune();
  plan.rotateOthers(compiled.services);
  plan.stack(source);
  plan.recordInputs();
  for (const { Name } of compiled.services) plan.markDeployed(Name);
  return plan.finish();
}

/** The allocator gives the network its subnets later. */
export function networkCreation(id: NetworkId, Spec: NetworkSpec): Change {
  const IPAMOptions = { Driver: { Name: 'default' }, Configs: [] };
  return { op: 'create', kind: 'network', object: { ...newMeta(id), Spec, IPAMOptions } };
}

class Plan {
  readonly #view: View;
  readonly #stackName: string;
  readonly #compiled: CompiledStack;
  readonly #options: PlanOptions;
  readonly #changes: Change[] = [];
  readonly #problems: { readonly code: ErrorCode; readonly message: string }[] = [];
  readonly #summary = emptySummary();
  /** The ids of the objects that this plan creates or that already belong to the stack, keyed by `kind name`. */
  readonly #ids = new Map<string, string>();
  /** For each secret or config that gets a new version, maps its previous id to its new id. */
  readonly #versions = new Map<string, SecretId | ConfigId>();
  /** Revisions of the services in the files. */
  readonly #revisions: RevisionId[] = [];
  /** The new `FileSettings` of each service, by its name. */
  readonly #fileSettings = new Map<string, string[]>();
  /** The stack's services that this deploy removes. */
  readonly #pruned: readonly Service[];

  constructor(view: View, stackName: string, compiled: CompiledStack, options: PlanOptions) {
    this.#view = view;
    this.#stackName = stackName;
    this.#compiled = compiled;
    this.#options = options;
    const kept = new Set(compiled.services.map((spec) => spec.Name));
    const deployed = options.prune ? view.find('service', 'stack', stackName) : [];
    this.#pruned = deployed.filter(({ Spec }) => !kept.has(Spec.Name));
    this.#summary.warnings = [...compiled.warnings];
  }

  network(spec: NetworkSpec): void {
    const existing = this.#existing('network', spec.Name);
    if (existing) {
      this.#ids.set(`network ${spec.Name}`, existing.ID);
      this.#summary.unchanged.push({ kind: 'network', name: spec.Name });
      if (!sameNetwork(existing.Spec, spec)) {
        const place = this.#placeOf('network', spec.Name);
        this.#summary.warnings.push(
          `${place}not changed: networks can't be updated; remove the stack and deploy it again, or give it another name`,
        );
      }
      return;
    }
    this.#attempt('network', spec.Name, () => {
      this.#options.check?.network?.(spec);
      const conflict = describeSubnetConflict(this.#view, spec);
      if (conflict) throw new ShoalError('invalid-argument', conflict);
    });
    const id = this.#options.newId<NetworkId>();
    this.#ids.set(`network ${spec.Name}`, id);
    this.#create(networkCreation(id, spec), 'network', spec.Name);
  }

  data(kind: DataKind, spec: SecretSpec | ConfigSpec): void {
    const existing = this.#existing(kind, spec.Name);
    const key = `${kind} ${spec.Name}`;
    if (existing && this.#hasSameContent(kind, existing, spec)) {
      this.#ids.set(key, existing.ID);
      this.#updateLabels(kind, existing, spec.Labels);
      return;
    }
    this.#attempt(kind, spec.Name, () => this.#options.check?.[kind]?.(spec as SecretSpec & ConfigSpec));
    if (existing) {
      this.#ids.set(key, this.#newVersion(kind, existing, spec));
      return;
    }
    const object = { ...newMeta(this.#options.newId<SecretId & ConfigId>()), Spec: spec };
    this.#ids.set(key, object.ID);
    this.#create({ op: 'create', kind, object } as Change, kind, spec.Name);
  }

  service(compiledSpec: ServiceSpec): void {
    const { Name } = compiledSpec;
    const { now, newId, by, check, editedSpecs } = this.#options;
    const existing = this.#existing('service', Name);
    const kept =
      existing && (editedSpecs || this.#compiled.keepVersions?.includes(Name))
        ? dataIdsOf(existing.Spec)
        : undefined;
    if (editedSpecs) for (const given of this.#ids.keys()) kept?.delete(given);
    const referring = withIds(
      this.#withFlagSettings(compiledSpec, existing),
      (kind, name) => kept?.get(`${kind} ${name}`) ?? this.#idOf(kind, name),
    );
    const resolved = withDataRules(
      this.#view,
      withStoredValues(referring, existing),
      this.#compiled.services,
    );
    const spec = existing ? withAutoscaledReplicas(existing, resolved) : resolved;
    if (existing && sameServiceSpec(existing.Spec, spec)) {
      // Continuing an update whose new tasks still fail would stop another old task at each repetition.
      const resumes =
        !this.#isAsDeployed(Name) &&
        isPaused(existing) &&
        hasUpdateRecovered({ view: this.#view, service: existing, now });
      if (resumes)
        this.#changes.push({ op: 'update', kind: 'service', object: resumed(existing, now, 'by a deploy') });
      this.#summary[resumes ? 'updated' : 'unchanged'].push({ kind: 'service', name: Name });
      this.#revisions.push(existing.Private.RevisionID);
      return;
    }
    const withNewVersions = existing && withVersions(existing.Spec, this.#versions);
    if (existing && withNewVersions !== existing.Spec && sameServiceSpec(withNewVersions ?? spec, spec)) {
      this.#revisions.push(this.#rotate(existing, spec));
      return;
    }
    this.#attempt('service', Name, () => {
      // Unresolved references are reported already; further checks would only repeat them.
      if (this.#problems.length === 0) checkMerged(spec, compiledSpec, check?.service);
      const conflict = describePortConflict(this.#view, spec, existing?.ID);
      if (conflict) throw new ShoalError('invalid-argument', conflict);
      const author = { by: by ?? '', what: 'stack deploy' };
      const { changes, service } = existing
        ? updateServiceChanges(this.#view, existing, { spec }, now, newId, author)
        : createServiceChanges(spec, now, newId, author);
      this.#changes.push(...changes);
      this.#revisions.push(service.Private.RevisionID);
      this.#summary[existing ? 'updated' : 'created'].push({ kind: 'service', name: Name });
      const warning = blockedUpdateWarning(this.#view, spec);
      if (warning) this.#summary.warnings.push(warning);
    });
  }

  /** Whether the client has only sent the service back, because it deploys other services. */
  #isAsDeployed(name: string): boolean {
    const { keepVersions = [], asDeployed = [] } = this.#compiled;
    return keepVersions.includes(name) || asDeployed.includes(name);
  }

  #withFlagSettings(spec: ServiceSpec, existing: Service | undefined): ServiceSpec {
    const { services, copiesByFlag } = this.#compiled;
    const earlier = existing ? fileSettingsOf(this.#view, existing) : [];
    const edited = this.#options.editedSpecs?.find(({ Name }) => Name === spec.Name);
    const isFromFiles = !this.#isAsDeployed(spec.Name);
    const settings = isFromFiles ? withSettingsOf(edited ?? spec, earlier, copiesByFlag) : earlier;
    this.#fileSettings.set(spec.Name, settings);
    // An edit has kept all labels, but may drop a route that has to stay for its protection.
    const hasFlagSettings = edited && spec.Labels[routeLabel] === existing?.Spec.Labels[routeLabel];
    let addressed = spec;
    this.#attempt('service', spec.Name, () => {
      addressed = withFlagAddresses(spec, existing?.Spec, new Set(settings));
    });
    const merged =
      existing && isFromFiles && !hasFlagSettings
        ? withFlagSettings(addressed, existing.Spec.Labels, new Set(settings), services)
        : addressed;
    return withAuthFor(withProtectionOf(this.#view, this.#pruned, merged, services), services);
  }

  /** Reports dependency cycles, whose services would never start. */
  checkDependencies(specs: readonly ServiceSpec[]): void {
    const cycle = dependencyCycle(this.#view, specs);
    if (cycle) this.#problem('invalid-argument', 'service', cycle[0]!, describeCycle(cycle));
  }

  /** Removes the stack's services that are no longer in the files. */
  prune(): void {
    for (const service of this.#pruned) {
      this.#changes.push({ op: 'remove', kind: 'service', id: service.ID });
      this.#summary.removed.push({ kind: 'service', name: service.Spec.Name });
    }
  }

  /** Updates a service in which only the versions of secrets and configs have changed. Returns its new revision. */
  #rotate(existing: Service, spec: ServiceSpec): RevisionId {
    const { now, newId, by } = this.#options;
    const author = { by: by ?? '', what: 'stack deploy' };
    const rotated = rotateService(this.#view, existing, spec, now, newId, author);
    const { Name } = existing.Spec;
    this.#changes.push(...rotated.changes);
    this.#summary[rotated.rotation === 'none' ? 'unchanged' : 'updated'].push({
      kind: 'service',
      name: Name,
    });
    if (rotated.rotation === 'none')
      this.#summary.warnings.push(`service ${Name} keeps the versions that it has (shoal.rotate=none)`);
    return rotated.revision;
  }

  /** Updates services that are not in the compose files but use a secret or config that gets a new version. */
  rotateOthers(services: readonly ServiceSpec[]): void {
    const removed = this.#summary.removed.map(({ name }) => name);
    const handled = new Set([...services.map(({ Name }) => Name), ...removed]);
    const { now, newId, by } = this.#options;
    for (const [from] of this.#versions) {
      for (const service of dataKinds.flatMap((kind) => this.#view.find('service', kind, from))) {
        if (handled.has(service.Spec.Name)) continue;
        handled.add(service.Spec.Name);
        const spec = withVersions(service.Spec, this.#versions);
        const author = { by: by ?? '', what: `stack deploy of ${this.#stackName}` };
        const { changes } = rotateService(this.#view, service, spec, now, newId, author);
        this.#changes.push(...changes);
        if (changes.length > 0) this.#summary.updated.push({ kind: 'service', name: service.Spec.Name });
      }
    }
  }

  /** Stores the source and the new deployment. Repeating a failed deploy makes one too, so that the command that waits for it has its own outcome. */
  stack(source: string): void {
    if (this.#options.isPartial && !this.#changes.some(({ kind }) => kind === 'service')) return;
    const existing = this.#view.find('stack', 'name', this.#stackName)[0];
    const isUnchanged = existing?.Source === source && this.#changes.length === 0;
    if (isUnchanged && existing.Deployment?.Outcome?.State !== 'failed') return;
    const { rollsBack } = this.#options;
    const deployment: NewDeployment = {
      by: this.#options.by ?? '',
      origin: this.#options.record?.Origin,
      what: isUnchanged ? 'tried again without a change' : this.#describeChanges(),
      now: this.#options.now,
      changes: this.#changes,
      revisions: this.#revisions,
      user: this.#options.user,
      rollsBack: rollsBack ? 'all' : rollsBack === undefined ? 'default' : undefined,
      backups: this.#options.backups,
    };
    if (!existing) {
      const empty = newStack(this.#options.newId(), this.#stackName, source);
      this.#changes.push({
        op: 'create',
        kind: 'stack',
        object: withDeployment(this.#view, empty, source, deployment),
      });
    } else {
      const object = withDeployment(this.#view, existing, source, deployment);
      this.#changes.push({ op: 'update', kind: 'stack', object });
    }
  }

  /** The inputs are stored even without a new deployment, because the next deploy would otherwise stop for the same reason. */
  recordInputs(): void {
    const existing = this.#view.find('stack', 'name', this.#stackName)[0];
    const Inputs = { ...existing?.Inputs, ...this.#options.record?.Inputs };
    if (sameValue(Inputs, existing?.Inputs ?? {})) return;
    const last = this.#changes.at(-1);
    if (last?.kind === 'stack' && 'object' in last)
      this.#changes[this.#changes.length - 1] = { ...last, object: { ...last.object, Inputs } };
    else if (existing)
      this.#changes.push({ op: 'merge', kind: 'stack', id: existing.ID, fields: { Inputs } });
  }

  /** An unchanged service gets the mark and its new `FileSettings` too. That alone is no new deployment, so this comes after `stack`. */
  markDeployed(name: string): void {
    const existing = this.#view.find('service', 'name', name)[0];
    const FileSettings = this.#fileSettings.get(name)!;
    const ofFiles = this.#isAsDeployed(name) ? undefined : this.#options.careful?.get(name);
    const marked = (change: Change, service: Service) => {
      // An update that Docker's API has begun goes on as it was.
      const isRelease = service !== existing;
      const Careful = isRelease && carefulAfter(this.#view, existing, service.Spec, ofFiles);
      const object = {
        ...service,
        Private: { ...service.Private, FileSettings, ...(Careful && { Careful }) },
      };
      return deployedByShoal({ ...change, object } as Change);
    };
    for (const [at, change] of this.#changes.entries()) {
      if (change.kind !== 'service' || !('object' in change) || change.object.Spec.Name !== name) continue;
      this.#changes[at] = marked(change, change.object);
      return;
    }
    if (!existing) return;
    const known = new Set(fileSettingsOf(this.#view, existing));
    if (!existing.Private.IsDeployedByShoal || FileSettings.some((setting) => !known.has(setting)))
      this.#changes.push(marked({ op: 'update', kind: 'service', object: existing }, existing));
  }

  /** A short description of this deployment. */
  #describeChanges(): string {
    const changed = (['created', 'updated', 'removed'] as const).flatMap((verb) =>
      this.#summary[verb].length === 0
        ? []
        : [`${verb} ${this.#summary[verb].map(({ name }) => name).join(', ')}`],
    );
    return changed.join('; ') || 'only the text of the files has changed';
  }

  finish(): StackChanges {
    const [first] = this.#problems;
    if (first) {
      const messages = new Set(this.#problems.map((problem) => problem.message));
      throw new ShoalError(first.code, [...messages].join('\n'));
    }
    return { changes: this.#changes, summary: this.#summary };
  }

  // -------------------------------------------------------------- existing objects

  /**
   * Returns the existing object with this name if it belongs to this stack. A secret or config outside of all stacks is accepted
   * too, unless it holds the backup credentials. Any other object with this name is reported as a problem.
   */
  #existing<K extends StackObjectKind>(kind: K, name: string) {
    const found = this.#view.find(kind, 'name', name)[0];
    if (!found) return undefined;
    const owner = (found.Spec.Labels as Labels)[stackLabel];
    const isForBackups = backupSettingsOf(this.#view.cluster()?.Spec.Labels)?.secret === name;
    const isAdopted = owner === undefined && ((kind === 'secret' && !isForBackups) || kind === 'config');
    if (owner !== this.#stackName && !isAdopted) {
      const whose = owner === undefined ? 'is not part of a stack' : `belongs to stack ${owner}`;
      const hint =
        kind === 'service'
          ? 'remove it, or choose another name'
          : 'choose another name, or declare it external';
      this.#problem('already-exists', kind, name, `${kind} ${name} already exists and ${whose}: ${hint}`);
    }
    return found;
  }

  #hasSameContent(kind: DataKind, existing: Secret | Config, spec: SecretSpec | ConfigSpec): boolean {
    const kindOf = ({ Driver, Templating }: SecretSpec) => ({ Driver, Templating });
    if (!sameValue(kindOf(existing.Spec), kindOf(spec))) {
      const message = `${kind} ${spec.Name} has a different driver, and the driver can't be changed; give it another name (name: ${spec.Name}_2), or remove it first`;
      this.#problem('invalid-argument', kind, spec.Name, message);
      return true;
    }
    return (existing.Spec.Data ?? '') === (spec.Data ?? '');
  }

  /** Creates a new version of a secret or config whose data has changed. Services that use the previous version are updated according to their labels. */
  #newVersion(kind: DataKind, existing: Secret | Config, spec: SecretSpec | ConfigSpec): SecretId | ConfigId {
    const { id, changes } = replaceObject(this.#view, kind, existing, spec, this.#options.newId);
    this.#changes.push(...changes);
    this.#versions.set(existing.ID, id);
    this.#summary.updated.push({ kind, name: spec.Name });
    return id;
  }

  #updateLabels(kind: DataKind, existing: Secret | Config, Labels: Labels): void {
    const name = existing.Spec.Name;
    if (sameValue(existing.Spec.Labels, Labels)) this.#summary.unchanged.push({ kind, name });
    else {
      const object = { ...existing, Spec: { ...existing.Spec, Labels } };
      this.#changes.push({ op: 'update', kind, object } as Change);
      this.#summary.updated.push({ kind, name });
    }
  }

  #create(change: Change, kind: StackObjectKind, name: string): void {
    this.#changes.push(change);
    this.#summary.created.push({ kind, name });
  }

  // -------------------------------------------------------------- names to ids

  #idOf(kind: ReferenceKind, name: string): string {
    const id = this.#ids.get(`${kind} ${name}`) ?? this.#view.find(kind, 'name', name)[0]?.ID;
    if (id !== undefined) return id;
    if (kind === 'network' && engineNetworks.has(name)) return name;
    const { limitedUser } = this.#options;
    const grant = limitedUser
      ? `. If it exists outside of your stacks, an admin can allow it: ${plainShoal} user update ${limitedUser} --grant-add ${kind}:${name}`
      : '';
    const message =
      kind === 'network'
        ? `network "${name}" is declared as external, but could not be found. You need to create a swarm-scoped network before the stack is deployed: ${shoal} network create --driver overlay --attachable ${name}`
        : `${kind} not found: ${name}: create it before the stack is deployed${grant}`;
    this.#problem('invalid-argument', kind, name, message);
    return kind === 'network' ? name : '';
  }

  // -------------------------------------------------------------- problems

  #attempt(kind: StackObjectKind, name: string, check: () => void): void {
    try {
      check();
    } catch (error) {
      if (!isShoalError(error)) throw error;
      this.#problem(error.code, kind, name, error.message);
    }
  }

  #problem(code: ErrorCode, kind: StackObjectKind, name: string, message: string): void {
    this.#problems.push({ code, message: this.#placeOf(kind, name) + message });
  }

  #placeOf(kind: StackObjectKind, name: string): string {
    const place = this.#compiled.places.get(`${kind} ${name}`);
    return place === undefined ? `${kind} ${name}: ` : `${place}: `;
  }
}
