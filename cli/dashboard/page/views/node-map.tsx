/** Draws the nodes with their tasks. Each node is a card, or a small square when there are many nodes. */
import { Component } from 'preact';
import { useState } from 'preact/hooks';
import type { Amounts, NodeRow, Usage } from '../../../../proto/api/overview.ts';
import { nodes, reservedOn, taskName, tasksOn } from '../data/cluster.ts';
import { nodeHealth, taskHealth } from '../data/health.ts';
import { counted, cutOff, labelsText, matcher, naturalOrder } from '../data/text.ts';
import { href } from '../data/view-path.ts';
import { Badge, readable, Search } from '../parts/elements.tsx';
import { Meter, resources } from '../parts/usage.tsx';

const mostCards = 24;
const squaresInBlock = 25;
const mostTasksOnCard = 24;
const waitingTones = ['busy', 'bad'];

export function NodeMap({ usage }: { usage: Usage | undefined }) {
  const [search, setSearch] = useState('');
  const matches = matcher(search);
  const textOf = (node: NodeRow) =>
    [
      node.Name,
      node.Role,
      nodeHealth(node).word,
      labelsText(node.Labels),
      ...tasksOn(node).map(taskName),
    ].join(' ');
  const found = search ? nodes.value.filter((node) => matches(textOf(node))) : nodes.value;
  return (
    <section class="column" aria-label="Nodes and their tasks">
      <div class="toolbar">
        <h2>Nodes and their tasks</h2>
        <Search label="Filter by node, label or service" value={search} onInput={setSearch} />
      </div>
      {found.length === 0 && <p class="card empty">No nodes match the filter.</p>}
      {found.length > mostCards ? (
        <Squares found={found} />
      ) : (
        <div class="nodes">
          {found.map((node) => (
            <NodeCard key={node.ID} node={node} used={usage?.Latest[node.ID]} />
          ))}
        </div>
      )}
    </section>
  );
}

function NodeCard({ node, used }: { node: NodeRow; used: Amounts | undefined }) {
  const tasks = tasksOn(node)
    .map((task) => ({ ...task, ...taskHealth(task), name: taskName(task) }))
    .sort((a, b) => Number(a.tone === 'good') - Number(b.tone === 'good') || naturalOrder(a.name, b.name));
  const [shown, more] = cutOff(tasks, mostTasksOnCard);
  return (
    <article class="card column" aria-label={node.Name}>
      <div class="toolbar">
        <h3>
          <a href={href('nodes', node.ID)}>{node.Name}</a> <small>{node.Role}</small>
        </h3>
        <Badge {...nodeHealth(node)} />
      </div>
      <div class="load">
        {resources.map((resource) => [
          <small key="title">{resource.title}</small>,
          <Meter
            key="meter"
            resource={resource}
            used={used}
            reserved={reservedOn(node)}
            total={node.Resources}
          />,
        ])}
      </div>
      <div class="chips">
        {shown.map(({ ID, tone, word, name, Reason }) => (
          <a key={ID} class={tone} href={href('tasks', ID)} title={Reason ? readable(Reason) : word}>
            {name}
            {tone !== 'good' && ` · ${word}`}
          </a>
        ))}
        {more > 0 && <a href={href('nodes', node.ID)}>and {more} more</a>}
        {tasks.length === 0 && <small>No tasks</small>}
      </div>
    </article>
  );
}

function Squares({ found }: { found: readonly NodeRow[] }) {
  const blocks = Map.groupBy(found.map(squareOf), (_, at) => Math.floor(at / squaresInBlock));
  return (
    <div class="card column">
      <div class="toolbar">
        <small>Each square is a node with its number of tasks.</small>
        <Badge tone="good" word="all running" />
        <Badge tone="busy" word="tasks waiting" />
        <Badge tone="bad" word="down or problem" />
        <Badge tone="idle" word="drained or paused" />
      </div>
      <div class="squares">
        {[...blocks].map(([at, squares]) => (
          <Block key={at} squares={squares} />
        ))}
      </div>
    </div>
  );
}

function squareOf(node: NodeRow) {
  const tasks = tasksOn(node);
  return {
    node,
    ...nodeHealth(node),
    count: tasks.length,
    waiting: tasks.filter((task) => waitingTones.includes(taskHealth(task).tone)).length,
  };
}

/** A block of squares, which is rendered again only when one of its squares changes. */
class Block extends Component<{ squares: ReturnType<typeof squareOf>[] }> {
  override shouldComponentUpdate({ squares }: Block['props']): boolean {
    const shown = this.props.squares;
    const keys = ['node', 'word', 'count', 'waiting'] as const;
    return (
      squares.length !== shown.length ||
      squares.some((square, at) => keys.some((key) => square[key] !== shown[at]![key]))
    );
  }

  render({ squares }: Block['props']) {
    return (
      <div>
        {squares.map(({ node, tone, word, count, waiting }) => {
          const label = `${node.Name}: ${word}, ${counted(count, 'task')}${waiting > 0 ? `, ${waiting} waiting` : ''}`;
          return (
            <a
              key={node.ID}
              class={tone === 'good' && waiting > 0 ? 'busy' : tone}
              href={href('nodes', node.ID)}
              title={label}
              aria-label={label}
            >
              {count}
            </a>
          );
        })}
      </div>
    );
  }
}
