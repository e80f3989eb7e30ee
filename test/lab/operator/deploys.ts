/** Deploys and removes the project, with the commands of its round. */
import { isDeepStrictEqual } from 'node:util';
import { projectName } from './forms.ts';
import { type Deployer, type Model, runs, started } from './model.ts';
import type { Operator } from './operator.ts';
import { serviceCommands } from './project.ts';

export const build = '--build --quiet-build';
export const downCommands: Record<Deployer, string> = {
  'compose up': 'shoal compose down',
  'stack deploy': `shoal stack rm ${projectName}`,
  'service create': 'shoal service rm $(shoal service ls -q)',
};

interface UpOptions {
  /** Flags that only `compose up` gets. */
  readonly flags?: string;
  readonly backsUpFirst?: boolean;
  readonly mayBeRefused?: boolean;
}

export function upCommand(
  { model, machines }: Operator,
  next: Model,
  waits: boolean,
  options: UpOptions,
): string {
  const { flags = '', backsUpFirst } = options;
  const common = `--with-registry-auth${backsUpFirst ? ' --backup-first' : ''}`;
  switch (model.deployer) {
    case 'compose up':
      return `shoal compose up ${common} --wait ${waits ? '--wait-timeout 5 ' : ''}${flags}`.trim();
    case 'stack deploy':
      return `shoal stack deploy ${common} -c compose.yaml ${waits ? '--detach ' : ''}${projectName}`;
    case 'service create':
      return serviceCommands(model, next, machines.roots);
  }
}

/** Deploys the project with the settings of `next`. After a refusal, the operator reverts the files. */
export async function up(operator: Operator, next: Model, options: UpOptions = {}): Promise<void> {
  const model = started(next);
  // `up` times out waiting for replicas that can't run, but has deployed the project by then.
  const waits = model.stores.some((store) => !runs(model, store));
  const command = upCommand(operator, next, waits, options);
  operator.edit(next);
  const isRefusable = options.mayBeRefused === true || model.stores.some(({ data }) => data === 'lost');
  const effect = (present: Model) => started({ ...present, settings: next.settings });
  if (await operator.attempt(command, isRefusable, effect, waits ? /and the deploy continues/ : undefined))
    await recordDeployment(operator);
  else operator.edit();
}

/** The project's data may be on the node that is down. */
export async function upAfterDown(operator: Operator, next: Model, backsUpFirst: boolean): Promise<void> {
  await up(operator, next, { flags: build, backsUpFirst, mayBeRefused: next.off !== undefined });
  operator.model = { ...operator.model, isUpRefused: !operator.model.isUp };
}

export async function recordDeployment(operator: Operator): Promise<void> {
  if (operator.model.deployer === 'service create') return;
  const history = await operator.list<{ Number: string }>(`shoal stack history ${projectName}`);
  const { settings, deployments } = operator.model;
  const number = String(Math.max(...history.map((row) => Number.parseInt(row.Number, 10) || 0)));
  const earlier = deployments.filter((one) => !isDeepStrictEqual(one.settings, settings));
  // A stack keeps its last 11 deployments.
  const kept = earlier.filter((one) => Number(number) - Number(one.number) < 10);
  operator.model = { ...operator.model, deployments: [{ number, settings }, ...kept].slice(0, 2) };
}
