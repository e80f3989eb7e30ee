/** Draws the requests of a sequence. A step is a function, because each cluster has its own ids and versions. */
import { waitClosely } from '../../lab.ts';
import { creationOf, labels, merged, names, serviceFields, withOneNetworkField } from './bodies.ts';
import type { Choices, Fields } from './choices.ts';
import type { Kind, Request, Response, Side } from './side.ts';
import { varied } from './variations.ts';

export interface Exchange {
  readonly request: Request;
  readonly response: Response;
}

export interface Step {
  /** For example `update service`. */
  readonly title: string;
  readonly kind: Kind;
  readonly name: string;
  run(side: Side): Promise<Exchange>;
}

/** The name that stands for each cluster's only node. */
export const nodeName = 'node';
const minors = [24, 25, 30, 35, 37, 40, 41, 41, 43, 44, 44, 45, 47, 47, 51, 51];
const kinds = ['service', 'service', 'service', 'service', 'network', 'secret', 'config', 'node'] as const;

interface Subject {
  readonly kind: Kind;
  readonly name: string;
  readonly choices: Choices;
  /** The path of the kind's list, with the API version. */
  readonly base: string;
}

type Action = (subject: Subject, side: Side) => Promise<Exchange>;

async function exchange(side: Side, request: Request): Promise<Exchange> {
  return { request, response: await side.send(request) };
}

function pathOf({ kind, name, choices, base }: Subject, side: Side): string {
  const id = side.idOf(kind, name);
  return `${base}/${choices.at('reference').among([id, id.slice(0, 12), kind === 'node' ? id : name])}`;
}

function bodyOf({ choices }: Subject, body: unknown): unknown {
  return choices.at('is varied').oneIn(2) ? varied(body, choices.at('variation')) : body;
}

const create: Action = async (subject, side) => {
  const { kind, name, choices, base } = subject;
  const body = bodyOf(subject, creationOf(kind as Exclude<Kind, 'node'>, name, choices, side.idOf));
  const done = await exchange(side, { method: 'POST', path: `${base}/create`, body });
  const { status, body: created } = done.response;
  if (status === 201) side.remember(kind, name, created.ID ?? created.Id);
  // Docker shows a network's driver only after it has allocated the network.
  if (status === 201 && kind === 'network')
    await waitClosely('the network', 30_000, async () =>
      Boolean((await inspect(subject, side)).response.body.Driver),
    );
  return done;
};

const inspect: Action = (subject, side) => {
  const query = subject.kind === 'service' && subject.choices.oneIn(4) ? '?insertDefaults=true' : '';
  return exchange(side, { method: 'GET', path: `${pathOf(subject, side)}${query}` });
};

const remove: Action = (subject, side) => exchange(side, { method: 'DELETE', path: pathOf(subject, side) });

const list: Action = ({ kind, name, choices, base }, side) => {
  const id = side.idOf(kind, name);
  const fields: Fields = {
    name: [[name], ['on'], ['ONE'], ['one', 'two'], [], null],
    id: [[id], [id.slice(0, 12)]],
    label: [['tier'], ['tier=web'], ['tier=db', 'empty='], null],
    ...(kind === 'service' && { mode: [['replicated'], ['global'], ['replicated-job']] }),
    ...(kind === 'network' && { driver: [['overlay']], scope: [['swarm']], type: [['custom']] }),
    ...(kind === 'node' && { role: [['manager'], ['worker']], 'node.label': [['tier=web']], name: [[]] }),
  };
  const lists = choices.someFields(fields) as Record<string, string[] | null>;
  const asSet = (values: string[] | null) => values && Object.fromEntries(values.map((one) => [one, true]));
  const sets = Object.fromEntries(Object.entries(lists).map(([filter, values]) => [filter, asSet(values)]));
  const filters = choices.at('form').among([lists, lists, sets, sets, sets, null]);
  const path = `${base}?filters=${encodeURIComponent(JSON.stringify(filters))}`;
  return exchange(side, { method: 'GET', path });
};

/** Reads the spec, edits it, and sends it back. It starts again if the cluster has changed the object meanwhile. */
const update: Action = async (subject, side) => {
  const { kind, choices } = subject;
  const read = await inspect(subject, side);
  if (read.response.status !== 200) return read;
  const { Spec, Version } = read.response.body;
  // No node is active, so that no container starts.
  const ofNode = { Labels: labels, Availability: ['pause', 'drain'] };
  const fields =
    kind === 'service' ? serviceFields(side.idOf) : kind === 'node' ? ofNode : { Labels: labels };
  const edit = withOneNetworkField(choices.at('edit').someFields(fields));
  const body = bodyOf(subject, merged(Spec, edit));
  const rollback = kind === 'service' ? choices.at('rollback').among(['', '', '', 'none', 'previous']) : '';
  const path = `${pathOf(subject, side)}/update?version=${Version.Index}&rollback=${rollback}`;
  const done = await exchange(side, { method: 'POST', path, body });
  return /out of sequence/.test(done.response.body.message) ? update(subject, side) : done;
};

const actions = { create, inspect, list, update, remove };
const verbs = [
  'create',
  'create',
  'create',
  'update',
  'update',
  'update',
  'list',
  'inspect',
  'remove',
] as const;

function stepOf(verb: keyof typeof actions, kind: Kind, name: string, choices: Choices): Step {
  const base = `/v1.${choices.at('version').among(minors)}/${kind}s`;
  return {
    title: `${verb} ${kind}`,
    kind,
    name,
    run: (side) => actions[verb]({ kind, name, choices, base }, side),
  };
}

/** Each change is followed by a request that reads the object. */
export function drawSteps(choices: Choices, count: number): Step[] {
  const needed = (['network', 'secret', 'config', 'service'] as const).flatMap((kind) =>
    names.slice(0, 2).map((name) => stepOf('create', kind, name, choices.at(`${kind} ${name}`))),
  );
  const drawn = Array.from({ length: count }, (_, at) => {
    const own = choices.at(at);
    const [kind, verb] = [own.at('kind').among(kinds), own.at('verb').among(verbs)];
    const name = kind === 'node' ? nodeName : own.at('name').among(names);
    const isImpossible =
      kind === 'node' ? verb === 'create' || verb === 'remove' : kind === 'network' && verb === 'update';
    const reading = stepOf('inspect', kind, name, own.at('reading'));
    if (isImpossible || verb === 'inspect') return [reading];
    return [stepOf(verb, kind, name, own), ...(verb === 'list' ? [] : [reading])];
  });
  return [...needed, ...drawn.flat()];
}
