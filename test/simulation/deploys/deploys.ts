/** One cluster in which a user deploys good and bad releases with services of every mode, changes single services, rotates a secret, rolls back, and is removed. */
import { compileCompose } from '../../../cli/compose/compose.ts';
import { changeOfUser, findUser } from '../../../manager/model/access/users.ts';
import { type Change, newMeta } from '../../../manager/model/change.ts';
import { newVersion } from '../../../manager/model/services/config-secret-versions.ts';
import { managersAsAuthor, updateServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { explainUpdate } from '../../../manager/model/services/update-progress.ts';
import { carefulOf } from '../../../manager/model/services/update-style.ts';
import type { View } from '../../../manager/model/view.ts';
import { deploymentsOf } from '../../../manager/stack/deployments.ts';
import { planStack } from '../../../manager/stack/plan.ts';
import { rollBackStack } from '../../../manager/stack/rollback.ts';
import type { User } from '../../../proto/objects/access.ts';
import { type NewId, newId, type SecretId } from '../../../proto/objects/ids.ts';
import type { ServiceChangeRecord } from '../../../proto/objects/service.ts';
import { isRollingOut } from '../../../proto/objects/service.ts';
import { SimulatedCluster } from '../cluster/cluster.ts';
import { type SeededRandom, seededRandom } from '../effects/random.ts';
import { Faults } from '../events/faults.ts';
import { scopeOf } from '../scope.ts';

const name = 'shop';
const actions = 12;
const user = {
  Name: 'ci',
  Role: 'deploy',
  Stacks: [],
  Grants: [],
  Certificate: { Fingerprint: 'f' },
} as unknown as User;
/** An option that only flags set, to the version of their change. */
const flagLabel = 'shoal.route.wait';
/** Longer than the deadline of a deployment and that of its rollback together. */
const endBoundMs = 25 * 60_000;
const modes = { web: 'replicated', agent: 'global', migrate: 'replicated-job', sweep: 'global-job' };
const exitAfter = (ms: number, code: number) => ({
  'shoal.simulated.exit-after-ms': String(ms),
  'shoal.simulated.exit-code': String(code),
});

/** The version of each release and of each change of a service is in the variable VERSION, and rises. */
function releaseOf(random: SeededRandom, version: number): string {
  const pick = <T>(choices: readonly T[]) => choices[random.integer(choices.length)]!;
  const broken = version > 1 && random.integer(3) > 0 ? pick(Object.keys(modes)) : undefined;
  const services = Object.entries(modes).map(([service, mode]) => {
    const isJob = mode.endsWith('job');
    const good = { image: 'web:1', labels: isJob ? exitAfter(500, 0) : {} };
    const bad = [{ image: 'missing:1' }, { labels: exitAfter(100, 1) }, { labels: exitAfter(20_000, 1) }];
    const update_config = {
      order: pick(['stop-first', 'start-first']),
      failure_action: pick(['pause', 'continue', 'rollback']),
    };
    const labels = service === 'web' ? { 'shoal.depends-on': 'migrate:service_completed_successfully' } : {};
    const deploy = {
      mode,
      labels,
      ...(mode === 'replicated' && { replicas: 2 }),
      ...(!isJob && pick([{}, { update_config }])),
    };
    return [
      service,
      {
        ...good,
        ...(service === broken && pick(bad)),
        environment: { VERSION: String(version) },
        secrets: ['token'],
        deploy,
      },
    ];
  });
  const leftOut = version > 1 ? pick(['agent', 'sweep', undefined]) : undefined;
  const named = services.filter(([service]) => service !== leftOut);
  return JSON.stringify({ services: Object.fromEntries(named), secrets: { token: { external: true } } });
}

function actionOf(view: View, random: SeededRandom, version: number, now: number, ids: NewId): Change[] {
  const options = { by: 'user', now, newId: ids };
  const services = view.find('service', 'stack', name);
  const service = services[random.integer(services.length || 1)];
  const draw = service ? random.integer(14) : 0;
  if (draw < 6) {
    const source = releaseOf(random, version);
    const files = [{ path: 'compose.yaml', content: source }];
    const compiled = compileCompose({ files, environment: {}, readFile: () => undefined }, name);
    return planStack(view, name, compiled, source, {
      ...options,
      prune: false,
      careful: new Map(compiled.services.map((spec) => [spec.Name, carefulOf(spec)])),
      user: findUser(view, 'name', user.Name)?.Name,
      rollsBack: [undefined, undefined, true, false][random.integer(4)],
    }).changes;
  }
  if (draw < 8) return rollBackStack(view, name, undefined, { ...options, runsJobs: draw === 7 }).changes;
  if (draw === 10) return [changeOfUser(view, user.Name, undefined)];
  if (draw === 11) {
    const [token] = view.find('secret', 'name', 'token');
    return [...newVersion(view, 'secret', token!, btoa(String(version)), now, ids).changes];
  }
  if (draw > 11) {
    const Labels = { ...service!.Spec.Labels, [flagLabel]: `${version}s` };
    return updateServiceChanges(view, service!, { spec: { ...service!.Spec, Labels } }, now, ids, options)
      .changes;
  }
  const { TaskTemplate } = service!.Spec;
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Env: [`VERSION=${version}`] };
  const spec = { ...service!.Spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } };
  return updateServiceChanges(
    view,
    service!,
    draw === 8 ? { spec } : { rollback: 'previous' },
    now,
    ids,
    options,
  ).changes;
}

/** An automatic rollback must directly follow its deploy in the history of each service, apart from the service's own failure action. */
function undoneChanges(view: View): string[] {
  return view.find('service', 'stack', name).flatMap(({ Spec, Private: { History = [] } }) =>
    History.flatMap(({ By, Update }, index) => {
      if (By !== managersAsAuthor.by || !Update?.Summary.startsWith('stack rollback')) return [];
      // A rotation has no author, and `lostChanges` checks that it stays.
      const undone = History.slice(0, index).findLast(({ By }) => By !== managersAsAuthor.by && By !== '');
      // A change without effect on the spec doesn't end the watch.
      const isDeploy =
        !undone || undone.Update!.Summary.startsWith('stack deploy') || undone.Update!.Changes.length === 0;
      return isDeploy ? [] : `the managers undid "${undone.What}" of ${Spec.Name}`;
    }),
  );
}

/** No rollback of the stack, by whomever, may take a service back to an earlier secret or to an earlier value of the flag. */
function lostChanges(view: View): string[] {
  const versionsIn = ({ RevisionID }: ServiceChangeRecord) => {
    const spec = view.get('revision', RevisionID)?.Spec;
    const secret = view.get('secret', spec?.TaskTemplate.ContainerSpec.Secrets?.[0]?.SecretID);
    const flag = Number(/\d+/.exec(spec?.Labels[flagLabel] ?? '0'));
    return secret && { secret: Number(atob(secret.Spec.Data!)), flag };
  };
  return view.find('service', 'stack', name).flatMap(({ Spec, Private: { History = [] } }) =>
    History.slice(1).flatMap((record, index) => {
      const [before, after] = [History[index]!, record].map(versionsIn);
      if (!before || !after || !record.Update?.Summary.startsWith('stack rollback')) return [];
      const isLost = after.secret < before.secret || after.flag < before.flag;
      return isLost
        ? `a rollback took ${Spec.Name} from ${JSON.stringify(before)} to ${JSON.stringify(after)}`
        : [];
    }),
  );
}

function rollbacksForRemovedUser(view: View, removedAtMs: number): string[] {
  const deployments = view.list('stack').flatMap(deploymentsOf);
  return deployments.flatMap(({ By, DeployedAt, Number: number }, index) => {
    const isLate = By === managersAsAuthor.by && Date.parse(DeployedAt) > removedAtMs;
    return isLate && deployments[index + 1]?.User ? `rollback ${number} has acted for a removed user` : [];
  });
}

/** A service may keep waiting for a dependency that has failed, if it says so. */
function unended(view: View, now: number): string[] {
  const deployments = view.list('stack').flatMap(deploymentsOf);
  const waitsForDependency = ({ Spec }: { Spec: { Name: string } }) => Spec.Name === `${name}_web`;
  return [
    ...deployments.flatMap(({ Number: number, Outcome }) =>
      Outcome?.State === 'pending' ? `deployment ${number} is pending` : [],
    ),
    ...view
      .list('service')
      .filter((service) => isRollingOut(service) && !(waitsForDependency(service) && hasFailedJob(view)))
      .map(
        (service) =>
          `${service.Spec.Name} is ${service.UpdateStatus!.State}: ${JSON.stringify(explainUpdate(view, service, now))}`,
      ),
  ];
}

function hasFailedJob(view: View): boolean {
  const { Image, Labels } = view.find('service', 'name', `${name}_migrate`)[0]!.Spec.TaskTemplate
    .ContainerSpec;
  return Image !== 'web:1' || Labels?.['shoal.simulated.exit-code'] !== '0';
}

/** Returns the first seed from a multiple of `from` on whose cluster has services, and none of the features that other runs test. */
function plainSeed(from: number): number {
  for (let seed = from * 1_000; ; seed += 1) {
    const { oldFormat, certificates, isGuarded, isVaried, isScarce, hasVolumes, overload } = scopeOf({
      seed,
      whole: true,
    });
    if (!(oldFormat || certificates.CAConfig || isGuarded || isVaried || isScarce || hasVolumes || overload))
      return seed;
  }
}

export async function playDeploys(from: number): Promise<{ faults: string[]; automaticRollbacks: number }> {
  const cluster = new SimulatedCluster({ seed: plainSeed(from), whole: true });
  const random = seededRandom(cluster.seed + 0x70000000);
  const ids: NewId = () => newId(random);
  const faults = new Faults(cluster);
  await cluster.begin();
  const token = { ...newMeta(ids<SecretId>()), Spec: { Name: 'token', Labels: {}, Data: btoa('0') } };
  let removedAtMs = Number.POSITIVE_INFINITY;
  const propose = (changesOf: (view: View) => Change[]) => {
    const leader = cluster.leader();
    if (!leader) return;
    cluster
      .ask(cluster.machine(leader.machine), async (manager) => {
        await manager.propose(changesOf(manager.store));
        if (!findUser(manager.store, 'name', user.Name))
          removedAtMs = Math.min(removedAtMs, cluster.clock.now());
      })
      // A refusal, such as that of a rollback without a target, is an end too.
      .catch(() => {});
  };
  propose((view) => [{ op: 'create', kind: 'secret', object: token }, changeOfUser(view, user.Name, user)]);
  await cluster.pass(2_000);
  const lost = new Set<string>();
  for (let version = 1; version <= actions; version += 1) {
    if (version === 3) faults.start();
    propose((view) => actionOf(view, random, version, cluster.clock.now(), ids));
    await cluster.pass(version === 1 ? 15_000 : 500 + random.integer(25_000));
    // Old revisions are deleted, so this can't wait until the end.
    const store = cluster.leader()?.manager.store;
    for (const change of store ? lostChanges(store) : []) lost.add(change);
  }
  faults.healAll();
  const open = () => {
    const store = cluster.leader()?.manager.store;
    return store ? unended(store, cluster.clock.now()) : ['no manager leads'];
  };
  for (
    let waitedMs = 0;
    waitedMs < endBoundMs && open().length > 0 && !cluster.invariants.violation;
    waitedMs += 5_000
  )
    await cluster.pass(5_000);
  const { violation } = cluster.invariants;
  if (violation) return { faults: [JSON.stringify(violation)], automaticRollbacks: 0 };
  const { store } = cluster.leader()!.manager;
  const automatic = store
    .list('stack')
    .flatMap(deploymentsOf)
    .filter(({ By }) => By === managersAsAuthor.by);
  const wrong = [
    ...undoneChanges(store),
    ...lost,
    ...lostChanges(store),
    ...rollbacksForRemovedUser(store, removedAtMs),
  ];
  return { faults: [...open(), ...wrong], automaticRollbacks: automatic.length };
}
