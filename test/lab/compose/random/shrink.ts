/** Makes a failing sequence shorter and its project smaller. Each attempt takes many seconds, so every simplification is tried only once. */
import type { Sequence, Service, Step } from './sequence.ts';

/** Returns undefined if it doesn't apply to the sequence. */
type Simplification = (sequence: Sequence) => Sequence | undefined;

/** `stillFails` returns the sequence up to its failing step, or undefined if it passes or fails in another way. */
export async function shrink(
  failing: Sequence,
  stillFails: (candidate: Sequence) => Promise<Sequence | undefined>,
): Promise<Sequence> {
  let best = failing;
  for (const simplify of simplificationsOf(failing)) {
    const candidate = simplify(best);
    if (candidate && JSON.stringify(candidate) !== JSON.stringify(best))
      best = (await stillFails(candidate)) ?? best;
  }
  return best;
}

function simplificationsOf({ services, steps }: Sequence): Simplification[] {
  const earlier = steps.slice(0, -1);
  const groups = [4, 1].flatMap((size) =>
    earlier.flatMap((_, at) => (at % size === 0 ? [earlier.slice(at, at + size)] : [])).reverse(),
  );
  const keys = [...new Set(services.flatMap(Object.keys))].filter(
    (key) => !['name', 'program', 'image', 'isJob'].includes(key),
  );
  return [
    ...groups.map(withoutSteps),
    ...services.map(({ name }) => withoutService(name)),
    ...keys.map(withoutKey),
  ];
}

function withoutSteps(dropped: readonly Step[]): Simplification {
  return (sequence) => ({ ...sequence, steps: sequence.steps.filter((step) => !dropped.includes(step)) });
}

function withoutService(name: string): Simplification {
  const isAbout = (step: Step) =>
    'command' in step
      ? step.services.includes(name)
      : name === ('service' in step ? step.service.name : 'name' in step && step.name);
  return (sequence) => {
    const services = sequence.services.filter((one) => one.name !== name);
    if (services.length === 0 || isAbout(sequence.steps.at(-1)!)) return undefined;
    return { ...sequence, services, steps: sequence.steps.filter((step) => !isAbout(step)) };
  };
}

function withoutKey(key: string): Simplification {
  const plain = (service: Service) =>
    service[key as keyof Service] ? { ...service, [key]: undefined } : service;
  return (sequence) => ({
    ...sequence,
    services: sequence.services.map(plain),
    steps: sequence.steps.map((step) =>
      'service' in step ? { ...step, service: plain(step.service) } : step,
    ),
  });
}
