/** The dashboard's actions on a service. */

import { useState } from 'preact/hooks';
import type { ServiceRow } from '../../../../proto/api/overview.ts';
import { resolveImage, withoutDigest } from '../../../../proto/images/resolution.ts';
import type { Service } from '../../../../proto/objects/objects.ts';
import { call, imageSources } from '../data/api.ts';
import { isJob } from '../data/health.ts';
import { Checkbox, Field, TextArea } from '../parts/elements.tsx';
import { Action, Dialog } from './dialog.tsx';
import { checkVariables, environmentEdit, environmentText } from './environment-edit.ts';
import { RemoveAction, RollBackAction } from './planned-change.tsx';
import { changeSpec } from './spec-change.ts';

export function ServiceActions({ service }: { service: ServiceRow }) {
  const path = `/services/${service.ID}`;
  return (
    <>
      {service.IsStopped ? (
        <Action label="Start" opens={() => <Start {...service} />} />
      ) : (
        <>
          {service.Mode.startsWith('Replicated') && (
            <Action label="Scale" opens={() => <Scale {...service} />} />
          )}
          <Action label={isJob(service) ? 'Run now' : 'Restart'} opens={() => <Restart {...service} />} />
        </>
      )}
      <RollBackAction kind="service" name={service.Name} />
      <RemoveAction kind="service" name={service.Name} />
      <Action
        label="Update"
        isPrimary
        opens={async () => <Update {...(await call<Service>('GET', path))} />}
      />
    </>
  );
}

function Start({ ID, Name }: ServiceRow) {
  const run = async () => {
    await call('POST', `/services/${ID}/start`);
    return `${Name} is starting.`;
  };
  return (
    <Dialog title={`Start ${Name}`} verb="Start" command={['service', 'start', Name]} run={run}>
      <p>If the service depends on other stopped services, its tasks wait until you start those too.</p>
    </Dialog>
  );
}

function Scale({ ID, Name, Desired, Autoscale }: ServiceRow) {
  const [replicas, setReplicas] = useState(String(Desired));
  const run = async () => {
    const warnings = await changeSpec<Service>(`/services/${ID}`, ({ Mode }) => {
      if (Mode.ReplicatedJob) Mode.ReplicatedJob.TotalCompletions = Number(replicas);
      else Mode.Replicated = { Replicas: Number(replicas) };
    });
    return `${Name} is scaled to ${replicas}. ${warnings}`;
  };
  return (
    <Dialog
      title={`Scale ${Name}`}
      verb="Scale"
      command={['service', 'scale', `${Name}=${replicas}`]}
      run={run}
    >
      <label>
        Replicas
        <input
          type="number"
          min={0}
          required
          value={replicas}
          onInput={(event) => setReplicas(event.currentTarget.value)}
        />
      </label>
      {Autoscale && <p class="note busy">Autoscaling may change this number again.</p>}
    </Dialog>
  );
}

function Restart(service: ServiceRow) {
  const { ID, Name } = service;
  const verb = isJob(service) ? 'Run' : 'Restart';
  const run = async () => {
    const warnings = await changeSpec<Service>(`/services/${ID}`, ({ TaskTemplate }) => {
      TaskTemplate.ForceUpdate = (TaskTemplate.ForceUpdate ?? 0) + 1;
    });
    return `${Name} gets new tasks. ${warnings}`;
  };
  return (
    <Dialog title={`${verb} ${Name}`} verb={verb} command={['service', 'update', '--force', Name]} run={run}>
      {!isJob(service) && <p>All tasks are replaced, according to the service’s update settings.</p>}
    </Dialog>
  );
}

function Update({ ID, IsStopped, Spec: { Name, TaskTemplate } }: Service) {
  const { Env = [] } = TaskTemplate.ContainerSpec;
  // Hide the digest. If the user changed only the tag, the old digest would still decide which image runs.
  const shown = withoutDigest(TaskTemplate.ContainerSpec.Image);
  const [imageText, setImage] = useState(shown);
  const [isRefreshed, setRefreshed] = useState(false);
  const [variables, setVariables] = useState(environmentText(Env));
  const image = imageText.trim();
  const setsImage = isRefreshed || image !== shown;
  const edit = environmentEdit(Env, variables);
  const flags = [...(setsImage ? ['--image', image] : []), ...edit.flags];
  const run = async () => {
    if (flags.length === 0) throw new Error('Change the image or a variable first.');
    checkVariables(edit.added);
    let ofImage: string[] = [];
    const warnings = await changeSpec<Service>(`/services/${ID}`, async (spec) => {
      const { ContainerSpec } = spec.TaskTemplate;
      if (edit.flags.length > 0) ContainerSpec.Env = edit.apply(ContainerSpec.Env ?? []);
      if (!setsImage) return;
      ContainerSpec.Image = image;
      const resolved = await resolveImage(spec, imageSources);
      spec.TaskTemplate = resolved.spec.TaskTemplate;
      ofImage = [...resolved.notes, ...resolved.warnings];
    });
    const result = IsStopped ? `${Name} is updated, and stays stopped.` : `${Name} is updating.`;
    return [result, ...ofImage, warnings].join(' ');
  };
  return (
    <Dialog title={`Update ${Name}`} verb="Update" command={['service', 'update', ...flags, Name]} run={run}>
      <Field label="Image" value={imageText} onInput={setImage} />
      <Checkbox label="Deploy the current image of this tag" value={isRefreshed} onInput={setRefreshed} />
      <TextArea
        label="Environment (NAME=VALUE on each line)"
        rows={6}
        value={variables}
        onInput={setVariables}
      />
    </Dialog>
  );
}
