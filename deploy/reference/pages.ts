import { apiPage } from './api.ts';
import { commandsPage, daemonPage } from './commands.ts';
import { labelsPage } from './labels.ts';
import { limitsPage } from './limits.ts';
import { metricsPage } from './metrics.ts';

/** Maps each page's path in the repository to the function that generates the page. */
export const pages: Record<string, () => string> = {
  'docs/reference/api.md': apiPage,
  'docs/reference/commands.md': commandsPage,
  'docs/reference/daemon.md': daemonPage,
  'docs/reference/labels.md': labelsPage,
  'docs/reference/limits.md': limitsPage,
  'docs/reference/metrics.md': metricsPage,
};
