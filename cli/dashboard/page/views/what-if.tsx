/** Shows what the loss of a node would do, as `shoal node what-if` does. */

import { outcomeTexts, staysDown, type WhatIf } from '../../../../proto/api/what-if.ts';
import { advised } from '../../../../proto/problems/remedies.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../../../proto/syntax/wording.ts';
import { useApi, withCommands } from '../data/api.ts';
import { nodes, services } from '../data/cluster.ts';
import { problems } from '../data/problems.ts';
import { cutOff } from '../data/text.ts';
import { href } from '../data/view-path.ts';
import { Badge, Sentence } from '../parts/elements.tsx';
import { AdviceList } from '../parts/problem-list.tsx';

/** The manager asks nodes and registries for each answer, so it is fetched less often than other data. */
const pauseMs = 30_000;
/** In larger clusters, only a node's own view has the answer. */
const mostNodes = 50;
const mostServices = 20;
const tones = { down: 'bad', moves: 'busy', runs: 'good' } as const;

/** Without `nodeId`, asks for all nodes. */
export function useWhatIf(nodeId = '') {
  const isAsked = nodeId !== '' || nodes.value.length <= mostNodes;
  const version = `${problems.value.map(({ ID }) => ID)} ${services.value.length}`;
  return useApi<WhatIf>(isAsked ? `/swarm/what-if?nodes=${nodeId}` : undefined, version, pauseMs);
}

export function lossSummary(answer: WhatIf | undefined, nodeId: string): string {
  const loss = answer?.Losses.find(({ NodeID }) => NodeID === nodeId);
  if (!loss || loss.IsDown) return '';
  const down = loss.Services.filter(staysDown).map(({ Name }) => Name);
  if (down.length > 0) return `down: ${shortList(down, 2)}`;
  return loss.NoQuorum ? 'no quorum' : 'services survive';
}

export function LossCard({ nodeId }: { nodeId: string }) {
  const { value: answer, error } = useWhatIf(nodeId);
  const loss = answer?.Losses.find(({ NodeID }) => NodeID === nodeId);
  if (loss?.IsDown) return null;
  const explained = (loss?.Services ?? []).filter((one) => one.Obstacles.length + one.Notes.length > 0);
  const [shown, more] = cutOff(
    explained.sort((a, b) => Number(staysDown(b)) - Number(staysDown(a))),
    mostServices,
  );
  return (
    <section class="card column" aria-label="If this node is lost">
      <h2>If this node is lost</h2>
      {error && <p>This can’t be told now: {error}</p>}
      {loss?.NoQuorum && <p>The managers have no quorum.</p>}
      {!answer && !error && <p>Loading…</p>}
      {answer?.Services.length === 0 && <p>No service runs.</p>}
      {(answer && loss ? outcomeTexts(answer, loss) : []).map(({ outcome, heading, texts }) => (
        <p key={outcome}>
          <Badge tone={tones[outcome]} word={heading} /> {shortList(texts, mostServices)}
        </p>
      ))}
      <ul class="problems">
        {shown.map(({ Name, Obstacles, Notes }) => (
          <li key={Name}>
            <a href={href('services', Name)}>{Name}</a>
            {Obstacles.map(({ Cause, Reason, Advice }) => [
              <Sentence key="reason" text={Reason} />,
              // The dependency has its own entry, with the same remedies.
              Cause !== 'dependency' && <AdviceList key="advice" of={advised(Advice)} />,
            ])}
            {Notes.map((note) => (
              <small key={note}>{note}</small>
            ))}
          </li>
        ))}
      </ul>
      {more > 0 && (
        <small>
          “{withCommands(`${shoal} node what-if`)}” explains {more} more.
        </small>
      )}
    </section>
  );
}
