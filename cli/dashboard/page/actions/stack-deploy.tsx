/** Deploys a stack in two steps: the dialog shows the plan, and then applies exactly that plan. */

import { useState } from 'preact/hooks';
import type { Plan } from '../../../../proto/api/services.ts';
import { type DeployAnswer, deployBody, servicesFilter } from '../../../../proto/api/stacks.ts';
import { resolveStackImages } from '../../../../proto/images/resolution.ts';
import type { Service } from '../../../../proto/objects/objects.ts';
import { messageOf } from '../../../../proto/runtime/errors.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import { decodeTextFile } from '../../../../proto/syntax/text-file.ts';
import { call, connection, imageSources } from '../data/api.ts';
import { href } from '../data/view-path.ts';
import { Checkbox, Field, Problem, TextArea } from '../parts/elements.tsx';
import type { DeployedStack } from './compose-compiler.ts';
import { Action, Dialog } from './dialog.tsx';
import { linesOf } from './environment-edit.ts';
import { PlanView } from './plan-view.tsx';

export function DeployAction({ stack }: { stack?: string }) {
  const opens = async () => (
    <Deploy stack={stack ?? ''} source={(stack && (await deployedStack(stack))?.Source) ?? ''} />
  );
  return <Action label={stack ? 'Edit and deploy' : 'Deploy a stack'} isPrimary opens={opens} />;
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

async function planOf(name: string, text: string, variables: string[], files: File[], prune: boolean) {
  const { compile } = await import('./compose-compiler.ts');
  const compiled = await compile(name, text, variables, files, await deployedStack(name));
  if (compiled.cluster) await requireCluster(compiled.cluster);
  if (compiled.safeguards?.backupFirst)
    throw new Error(
      `The file has x-shoal-backup-first, and the dashboard makes no backups before a deploy. Use "${shoal} stack deploy", or back up the volumes and remove that key.`,
    );
  const query = new URLSearchParams({ filters: servicesFilter(name) });
  const deployed = (await call<Service[]>('GET', `/services?${query}`)).map(({ Spec }) => Spec);
  const { specs, warnings, notes } = await resolveStackImages(
    compiled.services,
    deployed,
    'always',
    imageSources,
  );
  const body = deployBody({ ...compiled, services: specs }, prune);
  const plan = await call<Plan & DeployAnswer>('POST', `/stacks/${name}/plan`, body);
  const Warnings = [...compiled.warnings, ...notes, ...warnings, ...(plan.Warnings ?? [])];
  return { body, plan: { ...plan, Warnings, Unchanged: [...plan.Unchanged, ...compiled.kept] } };
}

function SourceNote({ isStored }: { isStored: boolean }) {
  const origin = isStored
    ? 'This is the file as it was deployed: variables are replaced by their values, and comments are not stored. To use variables again, load your own file.'
    : 'The cluster has no compose file for this stack, because docker stack deploy does not send it. Paste or load your file.';
  return (
    <p class={`note ${isStored ? 'idle' : 'busy'}`}>
      {origin} Secrets and configs keep their current values unless you give new ones.
    </p>
  );
}

function Deploy({ stack, source }: { stack: string; source: string }) {
  const [name, setName] = useState(stack);
  const [text, setText] = useState(source);
  const [variables, setVariables] = useState('');
  const [files, setFiles] = useState<File[]>([]);
  const [prune, setPrune] = useState(false);
  const [planned, setPlanned] = useState<{ name: string; body: unknown; plan: Plan & DeployAnswer }>();
  const [unreadable, setUnreadable] = useState('');
  const load = async (file: File | undefined) => {
    setUnreadable('');
    try {
      if (file) setText(decodeTextFile(file.name, new Uint8Array(await file.arrayBuffer())));
    } catch (error) {
      setUnreadable(messageOf(error));
    }
  };
  const run = async () => {
    if (planned) {
      await call('PUT', `/stacks/${planned.name}?planVersion=${planned.plan.Version}`, planned.body);
      location.hash = href('stacks', planned.name);
      return `${planned.name} is deployed.`;
    }
    setPlanned({ name, ...(await planOf(name, text, linesOf(variables), files, prune)) });
    return undefined;
  };
  const verb = planned ? ['deploy', '--plan-version', planned.plan.Version] : ['plan'];
  return (
    <Dialog
      title={planned ? `Plan for ${planned.name}` : stack ? `Edit ${stack}` : 'Deploy a stack'}
      verb={planned ? 'Deploy' : 'Show plan'}
      command={['stack', ...verb, '-c', 'compose.yml', ...(prune ? ['--prune'] : []), name || 'NAME']}
      variables={linesOf(variables)}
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
          <label>
            Referenced files
            <input
              type="file"
              multiple
              onChange={(event) => setFiles([...(event.currentTarget.files ?? [])])}
            />
          </label>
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
