/** Follows a stack's current deployment, and shows its progress and its outcome. */

import { useEffect, useState } from 'preact/hooks';
import { followProgress, jsonLines } from '../../../../proto/api/follow-progress.ts';
import {
  type DeploymentProgress,
  type Progress,
  progressParameters,
  progressPath,
} from '../../../../proto/api/progress.ts';
import { outcomeText } from '../../../../proto/objects/stack.ts';
import { open, readChunks, repeat, useApi } from '../data/api.ts';
import { clock } from '../data/clock.ts';
import { ownDeployment } from '../data/cluster.ts';
import { Sentence } from '../parts/elements.tsx';

const pauseMs = 5_000;

/** Undefined while the managers don't answer, which the page's header reports. */
export function useProgress(stack: string): Progress | undefined {
  const [progress, setProgress] = useState<Progress>();
  useEffect(() => {
    const query = new URLSearchParams(progressParameters({ stack }, { follow: true }));
    const follow = async (signal: AbortSignal) => {
      async function* messages() {
        yield* jsonLines<Progress>(readChunks(await open(`${progressPath}?${query}`, { signal })));
      }
      await followProgress({ clock, open: messages, onProgress: setProgress, signal });
    };
    setProgress(undefined);
    return repeat(pauseMs, follow, () => setProgress(undefined));
  }, [stack]);
  return progress;
}

/** A deployment that this page has made stays in view with its outcome, also after a rollback or another deploy has followed it. */
export function DeploymentNotes({ stack, progress }: { stack: string; progress: Progress | undefined }) {
  const current = progress?.Deployment;
  if (!current) return null;
  const own = ownDeployment.value?.stack === stack ? ownDeployment.value.number : undefined;
  const isShown = current.Number === own || !['good', 'replaced'].includes(current.Outcome.State);
  return (
    <>
      {own !== undefined && own < current.Number && (
        <EarlierDeployment key={own} stack={stack} number={own} />
      )}
      {isShown && <DeploymentNote deployment={current} services={progress.Services} />}
    </>
  );
}

function EarlierDeployment({ stack, number }: { stack: string; number: number }) {
  const query = new URLSearchParams(progressParameters({ stack, deployment: number, services: [] }));
  const deployment = useApi<Progress>(`${progressPath}?${query}`).value?.Deployment;
  return deployment ? <DeploymentNote deployment={deployment} services={[]} /> : null;
}

const tones = { pending: 'busy', good: 'good', replaced: 'idle', failed: 'bad' } as const;

function DeploymentNote({
  deployment,
  services,
}: {
  deployment: DeploymentProgress;
  services: Progress['Services'];
}) {
  const { State } = deployment.Outcome;
  const unready = State === 'pending' ? services.filter((service) => service.State !== 'ready') : [];
  return (
    <section class={`note column ${tones[State]}`} aria-label={`Deployment ${deployment.Number}`}>
      <Sentence text={`Deployment ${deployment.Number}: ${outcomeText(deployment.Outcome)}`} />
      {unready.map(({ ID, Name, Done, Total, Reason }) => (
        <div key={ID}>
          <Sentence text={`${Name}: ${Done} of ${Total} tasks${Reason ? ` (${Reason})` : ''}`} />
        </div>
      ))}
    </section>
  );
}
