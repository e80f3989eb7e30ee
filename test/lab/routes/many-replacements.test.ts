/** Replaces the task of a routed project in every way. routes.test.ts runs a few of these steps in CI. */
import { existsSync } from 'node:fs';
import { composeProgram } from '../../cli/compose/plugin.ts';
import type { Lab } from '../lab.ts';
import { routesLabMissing } from './pebble.ts';
import { projectTests } from './replacements.ts';
import { startRoutesLab } from './routes-lab.ts';

describe('lab: many replacements of a routed project’s only task', function () {
  this.bail(true);
  let lab: Lab;

  before(async function () {
    if (routesLabMissing() || !existsSync(composeProgram)) return this.skip();
    lab = await startRoutesLab('shoal-replacements');
  });

  after(() => lab?.down());

  const redeploys = Array<'redeploy'>(10).fill('redeploy');
  const others = ['restart', 'update --force', 'rename', 'move', 'move', 'rename with stack deploy'] as const;
  projectTests(() => lab, [...redeploys, ...others], 2_000);
});
