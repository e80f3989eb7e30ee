/** Writes the answer of `shoal node what-if`: first the outcomes for each node, then each reason once. Pure. */
import type { Remedy } from '../../proto/api/problems.ts';
import { type NodeLoss, outcomeTexts, staysDown, type WhatIf } from '../../proto/api/what-if.ts';
import { remedyLine } from '../../proto/problems/remedies.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import { plural, shortList } from '../../proto/syntax/wording.ts';
import { oneLine } from './output.ts';

/** With several nodes, only this many of the services that keep running are named for each node. */
const mostRunning = 6;

/** One sentence about a service and the loss of a node. */
interface Statement {
  readonly node: string;
  readonly service: string;
  readonly isDown: boolean;
  readonly text: string;
  readonly advice: readonly Remedy[];
}

export function whatIfText(answer: WhatIf): string {
  const { Services, AlreadyDown, Losses } = answer;
  const blocks = [...groupBy(Losses, (loss) => outcomeLines(answer, loss).join('\n'))].map(
    ([lines, losses]) => `Without ${either(losses.map(({ Node }) => Node))}:\n${lines}`,
  );
  const down = AlreadyDown.flatMap(({ Name, Obstacles }) =>
    Obstacles.flatMap(({ Reason, Advice }) => [
      `${Name} does not run now: ${Reason}`,
      ...Advice.map((remedy) => `  ${remedyLine(remedy)}`),
    ]),
  );
  const reasons = [...down, ...reasonLines(Losses)];
  const survives = AlreadyDown.length === 0 && !Losses.some((loss) => loss.Services.some(staysDown));
  const verdict = Services.length === 0 ? 'No service runs.' : 'No service stays down.';
  return [
    Services.length > 0 ? blocks : [],
    reasons.map(oneLine),
    noteLines(Losses),
    survives ? [verdict] : [],
  ]
    .filter((lines) => lines.length > 0)
    .map((lines) => lines.join('\n'))
    .join('\n\n');
}

function outcomeLines(answer: WhatIf, loss: NodeLoss): string[] {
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

function reasonLines(losses: readonly NodeLoss[]): string[] {
  const statements = losses.flatMap(({ Node: node, Services }) =>
    Services.flatMap((one) =>
      one.Obstacles.map(({ Cause, Reason: text, Advice }) => ({
        ...{ node, service: one.Name, isDown: staysDown(one), text },
        // The dependency has its own lines, with the same remedies.
        advice: Cause === 'dependency' ? [] : Advice,
      })),
    ),
  );
  statements.sort(
    (a, b) => Number(b.isDown) - Number(a.isDown) || Number(!a.advice[0]) - Number(!b.advice[0]),
  );
  const shown = new Set<string>();
  return merged(statements).flatMap(({ nodes, services, first: { isDown, text }, advice }) => {
    const [one, many] = isDown ? ['stays down', 'stay down'] : ['lacks replicas', 'lack replicas'];
    const subject = `${shortList(services)} ${plural(services.length, one, many)}`;
    const isRepeated = advice.length > 1 && shown.has(advice.join());
    shown.add(advice.join());
    const remedies = isRepeated ? ['the same remedies as above'] : advice;
    return [`${subject} without ${either(nodes)}: ${text}`, ...remedies.map((line) => `  ${line}`)];
  });
}

function noteLines(losses: readonly NodeLoss[]): string[] {
  const statements = losses.flatMap(({ Node: node, Services }) =>
    Services.flatMap(({ Name: service, Notes }) =>
      Notes.map((text) => ({ node, service, text, isDown: false, advice: [] })),
    ),
  );
  return merged(statements).map(({ nodes, services, first }) => {
    const when = nodes.length === losses.length ? '' : ` without ${either(nodes)}`;
    return oneLine(`Note on ${shortList(services)}${when}: ${first.text}`);
  });
}

/** Joins equal statements: first those about one service, and then the services for which they hold on the same nodes. */
function merged(statements: readonly Statement[]) {
  const ofServices = [...groupBy(statements, (one) => `${one.service} ${one.isDown} ${one.text}`).values()];
  const keyOf = (all: Statement[]) => `${all.map(({ node }) => node)} ${all[0]!.isDown} ${all[0]!.text}`;
  return [...groupBy(ofServices, keyOf).values()].map((group) => ({
    first: group[0]![0]!,
    nodes: group[0]!.map(({ node }) => node),
    services: group.map(([one]) => one!.service),
    advice: [...new Set(group.flat().flatMap(({ advice }) => advice.map((one) => remedyLine(one))))],
  }));
}

function either(nodes: readonly string[]): string {
  return nodes.length > 1 ? `one of ${shortList(nodes)}` : nodes.join();
}
