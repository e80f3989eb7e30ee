/** Writes the answer of `shoal node what-if`: first the outcomes for each node, then each reason once. Pure. */
import type { Remedy } from '../../proto/api/problems.ts';
import {
  type AffectedService,
  type NodeLoss,
  outcomeTexts,
  staysDown,
  type WhatIf,
} from '../../proto/api/what-if.ts';
import { remedyLine } from '../../proto/problems/remedies.ts';
import { plural, shortList } from '../../proto/syntax/wording.ts';
import { oneLine } from './output.ts';

/** With several nodes, only this many of the services that keep running are named for each node. */
const mostRunning = 6;

/** How a sentence says what happens to one service, and to several. Reasons are printed in this order. */
const verbs = {
  stopped: ['does not run now', 'do not run now'],
  unknown: ['may still run', 'may still run'],
  down: ['stays down', 'stay down'],
  lacking: ['lacks replicas', 'lack replicas'],
} as const;

/** One sentence about a service. `node` is the lost node, or empty if the sentence holds without a loss. */
interface Statement {
  readonly node: string;
  readonly service: string;
  readonly state?: keyof typeof verbs;
  readonly text: string;
  readonly advice: readonly Remedy[];
}

export function whatIfText(answer: WhatIf): string {
  const { Services, AlreadyDown, Losses } = answer;
  const blocks = [...Map.groupBy(Losses, (loss) => outcomeLines(answer, loss).join('\n'))].map(
    ([lines, losses]) => `Without ${either(losses.map(({ Node }) => Node))}:\n${lines}`,
  );
  const survives = AlreadyDown.length === 0 && !Losses.some((loss) => loss.Services.some(staysDown));
  const verdict = Services.length === 0 ? 'No service runs.' : 'No service stays down.';
  return [
    Services.length > 0 ? blocks : [],
    reasonLines(answer),
    noteLines(Losses),
    survives ? [verdict] : [],
  ]
    .filter((lines) => lines.length > 0)
    .map((lines) => lines.join('\n'))
    .join('\n\n');
}

function outcomeLines(answer: WhatIf, loss: NodeLoss): string[] {
  if (loss.IsDown && loss.Services.length === 0) return ['  nothing changes, because it is down already'];
  const lines = outcomeTexts(answer, loss).map(({ outcome, heading, texts }) => {
    const isCut = outcome === 'runs' && answer.Losses.length > 1;
    return `  ${`${heading}:`.padEnd(14)}${isCut ? shortList(texts, mostRunning) : texts.join(', ')}`;
  });
  return [
    ...(loss.IsDown ? ['  (down already)'] : []),
    ...(loss.NoQuorum ? ['  the managers would have no quorum'] : []),
    ...lines,
  ];
}

/** Reasons with the same best remedy are printed together, because one node that is down causes many of them. */
function reasonLines({ AlreadyDown, Losses }: WhatIf): string[] {
  const statements = [{ Node: '', Services: AlreadyDown }, ...Losses].flatMap(({ Node: node, Services }) =>
    Services.flatMap((one) =>
      one.Obstacles.map(
        ({ Cause, Reason: text, Advice }): Statement => ({
          ...{ node, service: one.Name, text },
          state: stateOf(node, one),
          // The dependency has its own lines, with the same remedies.
          advice: Cause === 'dependency' ? [] : Advice,
        }),
      ),
    ),
  );
  // A reason without remedies comes last, so that the next remedy doesn't seem to be its own.
  const rank = ({ state, advice }: Statement) =>
    advice[0] ? Object.keys(verbs).indexOf(state!) : Number.MAX_VALUE;
  const sentences = merged(statements.sort((a, b) => rank(a) - rank(b)));
  const subject = ({ services, nodes, first: { state, node } }: (typeof sentences)[number]) => {
    const [one, many] = verbs[state!];
    return `${shortList(services)} ${plural(services.length, one, many)}${node && ` without ${either(nodes)}`}`;
  };
  return [...Map.groupBy(sentences, ({ advice }) => advice[0]).values()]
    .flatMap((group) => [
      ...[...Map.groupBy(group, ({ first }) => first.text)].map(
        ([text, all]) => `${all.map(subject).join('; ')}: ${text}`,
      ),
      ...new Set(group.flatMap(({ advice }) => advice.map((line) => `  ${line}`))),
    ])
    .map(oneLine);
}

function stateOf(lostNode: string, service: AffectedService): keyof typeof verbs {
  if (lostNode === '') return service.MayWork ? 'unknown' : 'stopped';
  return staysDown(service) ? 'down' : 'lacking';
}

function noteLines(losses: readonly NodeLoss[]): string[] {
  const statements = losses.flatMap(({ Node: node, Services }) =>
    Services.flatMap(({ Name: service, Notes }) =>
      Notes.map((text) => ({ node, service, text, advice: [] })),
    ),
  );
  return merged(statements).map(({ nodes, services, first }) => {
    const when = nodes.length === losses.length ? '' : ` without ${either(nodes)}`;
    return oneLine(`Note on ${shortList(services)}${when}: ${first.text}`);
  });
}

/** Joins equal statements: first those about one service, and then the services for which they hold on the same nodes. */
function merged(statements: readonly Statement[]) {
  const ofServices = [
    ...Map.groupBy(statements, (one) => `${one.service} ${one.state} ${one.text}`).values(),
  ];
  const keyOf = (all: Statement[]) => `${all.map(({ node }) => node)} ${all[0]!.state} ${all[0]!.text}`;
  return [...Map.groupBy(ofServices, keyOf).values()].map((group) => ({
    first: group[0]![0]!,
    nodes: group[0]!.map(({ node }) => node),
    services: group.map(([one]) => one!.service),
    advice: [...new Set(group.flat().flatMap(({ advice }) => advice.map((one) => remedyLine(one))))],
  }));
}

function either(nodes: readonly string[]): string {
  return nodes.length > 1 ? `one of ${shortList(nodes)}` : nodes.join();
}
