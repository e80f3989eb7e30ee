/** Tests how the client prints the answer of `node what-if`, with answers that a manager would give. */
import assert from 'node:assert/strict';
import type { ClusterClient } from '../../cli/client/cluster-client.ts';
import { noteWhatIf } from '../../cli/commands/what-if.ts';
import { whatIfText } from '../../cli/output/what-if-text.ts';
import type { AffectedService, Obstacle, WhatIf } from '../../proto/api/what-if.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';

function down(Name: string, Cause: Obstacle['Cause']): AffectedService {
  const Obstacles = [
    { Cause, Reason: `it is ${Cause}`, Advice: [{ Text: 'to fix it', Command: `shoal fix ${Cause}` }] },
  ];
  return { Name, Outcome: 'down', Before: 1, After: 0, To: [], DelayMs: 0, Obstacles, Notes: [] };
}

function answerOf(losses: Record<string, AffectedService[]>): WhatIf {
  const Losses = Object.entries(losses).map(([Node, Services]) => ({
    NodeID: Node as NodeId,
    Node,
    IsDown: false,
    Services,
  }));
  return { Services: ['db', 'web'], AlreadyDown: [], Losses };
}

/** Returns what `compose up` prints when the manager gives these answers. The last answer is repeated. */
async function notesFor(...answers: (WhatIf | Error)[]): Promise<string> {
  let [nowMs, text] = [0, ''];
  const after: Clock['after'] = (delayMs, action) => {
    nowMs += delayMs;
    queueMicrotask(action);
    return { cancel() {} };
  };
  const get = async () => {
    const answer = answers.length > 1 ? answers.shift() : answers[0];
    if (answer instanceof Error) throw answer;
    return answer;
  };
  const clock = { now: () => nowMs, monotonicMs: () => nowMs, after };
  const { write } = process.stderr;
  process.stderr.write = (line) => {
    text += line;
    return true;
  };
  try {
    await noteWhatIf(
      { clock, client: () => ({ get }) as unknown as ClusterClient },
      'shop',
      new AbortController().signal,
    );
  } finally {
    process.stderr.write = write;
  }
  return text;
}

describe('client: what-if', () => {
  it('joins nodes with the same answer, and services with the same reason', () => {
    const both = [down('db', 'quorum'), down('web', 'quorum')];
    const web: AffectedService = { ...down('web', 'placement'), Outcome: 'moves', Before: 4, After: 3 };
    const moving = [{ ...web, To: ['h1'], DelayMs: 25_000 }];
    assert.deepEqual(whatIfText(answerOf({ h1: both, h2: both, h3: moving })).split('\n'), [
      'Without one of h1, h2:',
      '  stay down:    db, web',
      'Without h3:',
      '  move:         web to h1 after 25s (3 of 4 replicas)',
      '  keep running: db',
      '',
      'db, web stay down without one of h1, h2: it is quorum',
      '  to fix it: shoal fix quorum',
      'web lacks replicas without h3: it is placement',
      '  to fix it: shoal fix placement',
    ]);
  });

  it('prints each reason and each remedy once while a node is down', () => {
    const advised = (service: AffectedService, ...texts: string[]) => ({
      ...service,
      Obstacles: [{ ...service.Obstacles[0]!, Advice: texts.map((Text) => ({ Text })) }],
    });
    const { Services, Losses } = answerOf({
      h1: [down('app', 'dependency'), advised(down('db', 'quorum'), 'start h3')],
      h2: [advised(down('web', 'quorum'), 'start h3'), advised(down('db', 'copies'), 'start h3', 'or wait')],
      h3: [],
    });
    const text = whatIfText({
      Services,
      AlreadyDown: [down('cache', 'not-running'), down('queue', 'not-running')],
      Losses: Losses.map((loss) => ({ ...loss, IsDown: loss.Node === 'h3' })),
    });
    assert.deepEqual(text.slice(text.indexOf('Without h3')).split('\n'), [
      'Without h3:',
      '  nothing changes, because it is down already',
      '',
      'cache, queue do not run now: it is not-running',
      '  to fix it: shoal fix not-running',
      'db stays down without h1; web stays down without h2: it is quorum',
      'db stays down without h2: it is copies',
      '  start h3',
      '  or wait',
      'app stays down without h1: it is dependency',
    ]);
  });

  it('compose up waits for second copies, but not for long', async () => {
    const filling = answerOf({ h1: [down('db', 'unfinished-copy')] });
    assert.match(await notesFor(filling, filling, answerOf({ h1: [] })), /^Waiting.*No service stays down/s);
    assert.match(await notesFor(filling), /db stays down without h1.*shoal node what-if --stack shop/s);
  });

  it('compose up goes on when the manager gives no answer', async () => {
    const unknown = new ShoalError('no-quorum', 'no leader');
    assert.match(await notesFor(unknown), /^Warning: it is not known .* no leader/);
  });
});
