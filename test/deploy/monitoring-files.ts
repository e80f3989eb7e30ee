/** Reads the alert rules and the dashboard's queries from deploy/monitoring. */
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { parse } from 'yaml';

export interface Rule {
  readonly alert: string;
  readonly expr: string;
  readonly annotations: { readonly summary: string; readonly action: string };
}

interface Dashboard {
  readonly panels: readonly { readonly targets: readonly { readonly expr: string }[] }[];
}

export function monitoringPath(name: string): string {
  return fileURLToPath(new URL(`../../../deploy/monitoring/${name}`, import.meta.url));
}

function read<T>(name: string): T {
  return parse(readFileSync(monitoringPath(name), 'utf8')) as T;
}

export const rules = read<{ groups: { rules: Rule[] }[] }>('alerts.yml').groups.flatMap((one) => one.rules);

export const queries = read<Dashboard>('dashboard.json').panels.flatMap(({ targets }) =>
  targets.map(({ expr }) => expr),
);
