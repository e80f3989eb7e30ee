/** Shows a list of problems with their causes and remedies. */
import { useState } from 'preact/hooks';
import {
  type Advised,
  objectText,
  type Problem,
  type ProblemObject,
} from '../../../../proto/api/problems.ts';
import { remedyLine, remedySentence } from '../../../../proto/problems/remedies.ts';
import { now } from '../data/clock.ts';
import { problemHealth } from '../data/health.ts';
import { byUrgency } from '../data/problems.ts';
import { cutOff, formatCount } from '../data/text.ts';
import { href } from '../data/view-path.ts';
import { Badge, CommandLine, Sentence, Time } from './elements.tsx';

const mostAtFirst = 4;
const mostAdded = 50;

function linkTo({ Type, ID, Name }: ProblemObject): string {
  if (Type === 'service' || Type === 'volume') return href(`${Type}s`, Name);
  if (Type === 'node') return href('nodes', ID);
  if (Type === 'cluster' || Type === 'image') return href('nodes');
  return href(`${Type}s`);
}

export function ProblemList({ problems }: { problems: readonly Problem[] }) {
  const [most, setMost] = useState(mostAtFirst);
  if (problems.length === 0) return null;
  const [shown, more] = cutOff(byUrgency(problems), most);
  return (
    <section class="card column" aria-label="Problems">
      <h2>Problems</h2>
      <ul class="problems">
        {shown.map((problem) => (
          <Item key={problem.ID} {...problem} />
        ))}
      </ul>
      {more > 0 && (
        <div>
          <button type="button" onClick={() => setMost(most + mostAdded)}>
            {more > mostAdded + 1 ? `Show ${mostAdded} of ${formatCount(more)} more` : `Show ${more} more`}
          </button>
        </div>
      )}
    </section>
  );
}

function Item(problem: Problem) {
  const { Object: object, Cause, Since, TaskID } = problem;
  return (
    <li>
      <div class="toolbar">
        <Badge {...problemHealth(problem)} />
        <a href={linkTo(object)}>{objectText(object)}</a>
        <small>
          began <Time at={Since} />
        </small>
        {TaskID && <a href={href('tasks', TaskID, 'logs')}>Logs</a>}
      </div>
      <p>
        <Sentence text={Cause} />
      </p>
      <AdviceList of={problem} />
    </li>
  );
}

export function AdviceList({ of }: { of: Advised }) {
  return (
    <div class="toolbar">
      {of.Advice.map((remedy) => (
        <div key={remedyLine(remedy)} class="remedy">
          <small>
            <Sentence text={remedySentence(remedy, remedy.DataFrom ? now.value : undefined)} />
            {remedy.Command && ':'}
          </small>
          {remedy.Command && <CommandLine line={remedy.Command} />}
        </div>
      ))}
    </div>
  );
}
