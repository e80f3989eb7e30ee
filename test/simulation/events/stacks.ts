/** Random stacks that API clients of a simulated cluster deploy, change and remove. */

import { compileCompose } from '../../../cli/compose/compose.ts';
import type { Change } from '../../../manager/model/change.ts';
import type { View } from '../../../manager/model/view.ts';
import { planStack } from '../../../manager/stack/plan.ts';
import { removeStack } from '../../../manager/stack/removal.ts';
import type { Id } from '../../../proto/objects/ids.ts';
import type { SeededRandom } from '../effects/random.ts';

const names = ['shop', 'blog'];

export interface StackClock {
  readonly now: number;
  readonly newId: <I extends Id<string>>() => I;
}

/** The changes that deploy, update or remove a stack; undefined when there is nothing to change. */
export function stackChanges(
  view: View,
  random: SeededRandom,
  { now, newId }: StackClock,
): Change[] | undefined {
  const name = names[random.integer(names.length)]!;
  const isThere = view.find('stack', 'name', name).length > 0;
  if (isThere && random.integer(3) === 0) return removeStack(view, name).changes;
  const source = composeOf(random);
  const files = [{ path: 'compose.yaml', content: source }];
  const readFile = (): never => {
    throw new Error('the file names no other');
  };
  const compiled = compileCompose({ files, environment: {}, readFile }, name);
  const { changes } = planStack(view, name, compiled, source, { prune: true, now, newId });
  return changes.length > 0 ? changes : undefined;
}

/** A compose file with one to three services, in one of several versions, with or without a network. */
function composeOf(random: SeededRandom): string {
  const services = ['web', 'api', 'db'].slice(0, 1 + random.integer(3));
  const hasNetwork = random.integer(2) === 0;
  const lines = services.flatMap((service) => [
    `  ${service}:`,
    '    image: web:1',
    `    environment: { VERSION: "${random.integer(4)}" }`,
    ...(hasNetwork ? ['    networks: [back]'] : []),
    `    deploy: { replicas: ${1 + random.integer(2)}, update_config: { parallelism: ${1 + random.integer(2)}, monitor: 1s, order: ${random.integer(2) === 0 ? 'start-first' : 'stop-first'} } }`,
  ]);
  return ['services:', ...lines, ...(hasNetwork ? ['networks:', '  back: {}'] : []), ''].join('\n');
}
