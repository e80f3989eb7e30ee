/** Deploys a stack in two steps: the dialog shows the plan, and then applies exactly that plan. */

import { useState } from 'preact/hooks';
import type { Plan } from '../../../../proto/api/services.ts';
import { type DeployAnswer, deployBody, servicesFilter } from '../../../../proto/api/stacks.ts';
import { imageOf, resolveStackImages } from '../../../../proto/images/resolution.ts';
import type { Service, ServiceSpec } from '../../../../proto/objects/objects.ts';
import {
  type DeployOrigin,
  lostVariables,
  type StackInputs,
  type VariableUse,
} from '../../../../proto/objects/stack.ts';
import { ignoring, messageOf } from '../../../../proto/runtime/errors.ts';
import { isOfProject } from '../../../../proto/syntax/host-directory.ts';
import { shoal, shoalLine } from '../../../../proto/syntax/recommended-commands.ts';
import { decodeTextFile } from '../../../../proto/syntax/text-file.ts';
import { call, connection, imageSources } from '../data/api.ts';
import { ownDeployment } from '../data/cluster.ts';
import { href } from '../data/view-path.ts';
import {
  Button,
  Checkbox,
  CommandLine,
  Field,
  type InputProps,
  Problem,
  TextArea,
} from '../parts/elements.tsx';
import type { DeployedStack, DeployForm } from './compose-compiler.ts';
import { Action, Dialog, InfoDialog } from './dialog.tsx';
import { linesOf, variableName } from './environment-edit.ts';
import { PlanView } from './plan-view.tsx';

export function DeployAction({ stack }: { stack?: string }) {
  const opens = async () => {
    if (!stack) return <Deploy stack="" source="" />;
    if (isProject(await specsOf(stack))) return <ProjectRefusal stack={stack} />;
    return <Deploy stack={stack} source={(await deployedStack(stack))?.Source ?? ''} />;
  };
  return <Action label={stack ? 'Edit and deploy' : 'Deploy a stack'} isPrimary opens={opens} />;
}

async function specsOf(stack: string): Promise<ServiceSpec[]> {
  const query = new URLSearchParams({ filters: servicesFilter(stack) });
  return (await call<Service[]>('GET', `/services?${query}`)).map(({ Spec }) => Spec);
}

/** A project's stored file is only a translation, without its builds, its mounted files and its safeguards. */
function isProject(specs: readonly ServiceSpec[]): boolean {
  return specs.some(({ Labels }) => isOfProject(Labels));
}

function ProjectRefusal({ stack }: { stack: string }) {
  return (
    <InfoDialog title={`Edit ${stack}`}>
      <p>
        {stack} is a Compose project, and the cluster doesn’t have its files. Edit them, and run this command
        in their directory:
      </p>
      <CommandLine line={shoalLine(['compose', '-p', stack, 'up', '-d'])} />
      <p>To change only an image or a variable, open the service, and choose Update.</p>
    </InfoDialog>
  );
}

async function deployedStack(name: string): Promise<DeployedStack | undefined> {
  const listed = await call<{ Name: string }[]>('GET', '/stacks');
  return listed.some(({ Name }) => Name === name)
    ? call('GET', `/stacks/${encodeURIComponent(name)}`)
    : undefined;
}

async function requireCluster(wanted: string): Promise<void> {
  const aliases = connection.value?.aliases ?? [(await call<{ ID: string }>('GET', '/swarm')).ID];
  if (aliases.includes(wanted)) return;
  const reason = connection.value
    ? 'this dashboard shows another one'
    : `a dashboard that a manager serves knows its cluster only as ${aliases[0]}. If that is the cluster, write the ID instead of the name, or use "${shoal} dashboard"`;
  throw new Error(`x-shoal-context ties this file to cluster ${wanted}, and ${reason}.`);
}

async function planOf(form: DeployForm, prune: boolean) {
  const { name } = form;
  const deployed = await specsOf(name);
  if (isProject(deployed))
    throw new Error(`${name} is a Compose project. Deploy it with "${shoal} compose -p ${name} up -d".`);
  const { compile } = await import('./compose-compiler.ts');
  const stack = await deployedStack(name);
  const compiled = await compile(form, stack, deployed);
  if (compiled.cluster) await requireCluster(compiled.cluster);
  if (compiled.safeguards?.backupFirst)
    throw new Error(
      `The file has x-shoal-backup-first, and the dashboard makes no backups before a deploy. Use "${shoal} stack deploy", or back up the volumes and remove that key.`,
    );
  // An edit must not move the other services to newer images of their tags.
  const keepsImage = (spec: ServiceSpec) =>
    compiled.original?.Services.some(
      (before) => before.Name === spec.Name && imageOf(before) === imageOf(spec),
    );
  const withNewImage = compiled.services.filter((spec) => !keepsImage(spec));
  const { specs, warnings, notes } = await resolveStackImages(withNewImage, deployed, 'always', imageSources);
  const services = compiled.services.map((spec) => specs.find(({ Name }) => Name === spec.Name) ?? spec);
  const body = deployBody({ ...compiled, services }, prune);
  const plan = await call<Plan & DeployAnswer>('POST', `/stacks/${name}/plan`, body);
  const Inputs = await checkedInputs(name, compiled.variables);
  const Warnings = [...compiled.warnings, ...notes, ...warnings, ...(plan.Warnings ?? [])];
  return {
    name,
    body: compiled.original ? { ...body, Origin: editedOrigin(stack?.Origin) } : { ...body, Inputs },
    plan: { ...plan, Warnings, Unchanged: [...plan.Unchanged, ...compiled.kept] },
  };
}

/** An edit deploys the same commit as before, with changes that the repository lacks. */
function editedOrigin(origin: DeployOrigin = {}): DeployOrigin {
  return { ...origin, IsDirty: origin.Commit !== undefined, Message: 'edited in the dashboard' };
}

/** Returns what the next deploy compares its variables with, or undefined if the manager is of the previous release. */
async function checkedInputs(name: string, variables: VariableUse): Promise<StackInputs | undefined> {
  const last = await call<StackInputs>('GET', `/stacks/${name}/inputs`).catch(ignoring('not-found'));
  const lost = lostVariables(last, variables);
  if (lost.length > 0)
    throw new Error(
      `The file uses variables that the last deploy had set: ${lost.join(', ')}. Enter their values, or use "${shoal} stack deploy --yes" to deploy without them.`,
    );
  return last && { Variables: variables.set };
}

function SourceNote({ isStored }: { isStored: boolean }) {
  return isStored ? (
    <p class="note idle">
      This is the file as it was last deployed: variables are replaced by their values, and comments are not
      stored. Only your edits are applied. Later changes of the services stay, and so do secrets, configs and
      the variables from env files.
    </p>
  ) : (
    <p class="note busy">
      The cluster has no compose file for this stack, because docker stack deploy does not send it. Paste or
      load your file, which replaces all settings of its services. Secrets and configs keep their current
      values unless you give new ones.
    </p>
  );
}

function Deploy({ stack, source }: { stack: string; source: string }) {
  const [name, setName] = useState(stack);
  const [text, setText] = useState(source);
  const [variables, setVariables] = useState('');
  const [files, setFiles] = useState<File[]>([]);
  const [prune, setPrune] = useState(false);
  const [planned, setPlanned] = useState<Awaited<ReturnType<typeof planOf>>>();
  const [unreadable, setUnreadable] = useState('');
  const load = async (file: File | undefined) => {
    setUnreadable('');
    try {
      if (file) setText(decodeTextFile(file.name, new Uint8Array(await file.arrayBuffer())));
    } catch (error) {
      setUnreadable(messageOf(error));
    }
  };
  const form = { name, content: text, variables: linesOf(variables), files, original: source || undefined };
  const showPlan = async () => void setPlanned(await planOf(form, prune));
  const run = async () => {
    if (!planned) return showPlan();
    const path = `/stacks/${planned.name}?planVersion=${planned.plan.Version}`;
    const { Deployment } = await call<DeployAnswer>('PUT', path, planned.body).catch(async (error) => {
      await showPlan();
      throw error;
    });
    location.hash = href('stacks', planned.name);
    if (Deployment === undefined) return 'Nothing to change.';
    ownDeployment.value = { stack: planned.name, number: Deployment };
    return `Deployment ${Deployment} of ${planned.name} has begun.`;
  };
  // The command deploys the whole file, so the plan of an edit is not its plan.
  const verb = planned ? ['deploy', ...(source ? [] : ['--plan-version', planned.plan.Version])] : ['plan'];
  return (
    <Dialog
      title={planned ? `Plan for ${planned.name}` : stack ? `Edit ${stack}` : 'Deploy a stack'}
      verb={planned ? 'Deploy' : 'Show plan'}
      command={['stack', ...verb, '-c', 'compose.yml', ...(prune ? ['--prune'] : []), name || 'NAME']}
      variables={form.variables.map((variable) => `${variableName(variable)}=VALUE`)}
      run={run}
      onBack={planned && (() => setPlanned(undefined))}
    >
      {planned && <PlanView plan={planned.plan} />}
      <div class="column" hidden={planned !== undefined}>
        {stack ? (
          <SourceNote isStored={source !== ''} />
        ) : (
          <Field label="Stack name" value={name} onInput={setName} />
        )}
        <TextArea label="Compose file" rows={11} value={text} onInput={setText} />
        <Problem text={unreadable} />
        <div class="toolbar">
          <label>
            Load it from disk
            <input type="file" onChange={(event) => load(event.currentTarget.files?.[0])} />
          </label>
          <FilePicker label="Referenced files" value={files} onInput={setFiles} />
        </div>
        <TextArea
          label="Variables (NAME=VALUE on each line)"
          rows={2}
          value={variables}
          onInput={setVariables}
        />
        <Checkbox label="Remove services that are no longer in the file" value={prune} onInput={setPrune} />
      </div>
    </Dialog>
  );
}

/** Each choice adds to the earlier ones, because a browser's picker selects files of only one directory. */
function FilePicker({ label, value: files, onInput }: InputProps<File[]>) {
  const add = (input: HTMLInputElement) => {
    const chosen = [...files, ...(input.files ?? [])];
    onInput([...new Map(chosen.map((file) => [file.name, file])).values()]);
    input.value = '';
  };
  return (
    <>
      <label>
        {label}
        <input type="file" multiple onChange={(event) => add(event.currentTarget)} />
      </label>
      {files.map((file) => (
        <Button
          key={file.name}
          label={`Remove ${file.name}`}
          onClick={() => onInput(files.filter((other) => other !== file))}
        />
      ))}
    </>
  );
}
