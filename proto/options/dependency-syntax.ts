/** Reads and writes the label `shoal.depends-on`. */
import { BadOption, serviceName } from './option-values.ts';

export const dependencyConditions = [
  'service_started',
  'service_healthy',
  'service_completed_successfully',
] as const;
export type DependencyCondition = (typeof dependencyConditions)[number];

/** A dependency: a service that must meet a condition before the dependent service's tasks may start. */
export interface Dependency {
  /** The service's name as the user wrote it: either a name within the same stack, or a full service name. */
  readonly service: string;
  readonly condition: DependencyCondition;
}

const dependencyForm =
  'must be a comma-separated list of SERVICE[:CONDITION], where the default condition is service_started (db:service_healthy,migrate:service_completed_successfully)';

export function parseDependencies(value: string): Dependency[] {
  const dependencies = value.split(',').map((part): Dependency => {
    const [service = '', condition = 'service_started', ...more] = part.trim().split(':');
    const known = dependencyConditions.find((one) => one === condition);
    if (!serviceName.test(service) || known === undefined || more.length > 0) {
      throw new BadOption(dependencyForm);
    }
    return { service, condition: known };
  });
  const seen = new Set<string>();
  for (const { service } of dependencies) {
    if (seen.has(service)) throw new BadOption(`must name each service once (${service} is there twice)`);
    seen.add(service);
  }
  return dependencies;
}

export function formatDependencies(dependencies: readonly Dependency[]): string {
  return dependencies
    .map(({ service, condition }) => (condition === 'service_started' ? service : `${service}:${condition}`))
    .join(',');
}
