/** Follows a stack's current deployment, and shows it until it is good. */

import { useEffect, useState } from 'preact/hooks';
import { followProgress, jsonLines } from '../../../../proto/api/follow-progress.ts';
import { type Progress, progressParameters, progressPath } from '../../../../proto/api/progress.ts';
import { outcomeText } from '../../../../proto/objects/stack.ts';
import { open, readChunks, repeat } from '../data/api.ts';
import { clock } from '../data/clock.ts';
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

export function DeploymentNote({ progress }: { progress: Progress | undefined }) {
  const deployment = progress?.Deployment;
  if (!deployment || ['good', 'replaced'].includes(deployment.Outcome.State)) return null;
  const isPending = deployment.Outcome.State === 'pending';
  const unready = isPending ? progress.Services.filter(({ State }) => State !== 'ready') : [];
  return (
    <section class={`note column ${isPending ? 'busy' : 'bad'}`} aria-label="Deployment">
      <Sentence text={`Deployment ${deployment.Number}: ${outcomeText(deployment.Outcome)}`} />
      {unready.map(({ ID, Name, Done, Total, Reason }) => (
        <div key={ID}>
          <Sentence text={`${Name}: ${Done} of ${Total} tasks${Reason ? ` (${Reason})` : ''}`} />
        </div>
      ))}
    </section>
  );
}
