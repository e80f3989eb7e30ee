import assert from 'node:assert/strict';
import { extensions } from '../../deploy/reference/api.ts';
import { labelsPage } from '../../deploy/reference/labels.ts';
import { pages } from '../../deploy/reference/pages.ts';
import { requestRights } from '../../manager/api/access/request-rights.ts';
import { optionDescriptions } from '../../proto/options/service-options.ts';
import { filesBelow, read } from './repository.ts';

/** The requests of Docker's Engine API that the cluster answers. */
const dockerRequests = [
  'GET /(_ping|version|info|events|swarm|swarm/unlockkey)',
  'POST /swarm/(init|join|leave|unlock|update)',
  'GET /(nodes|services|tasks|networks|secrets|configs)(/:id)?',
  'GET /(services|tasks)/:id/logs',
  'POST /(services|networks|secrets|configs)/create',
  'POST /(nodes|services|secrets|configs)/:id/update',
  'DELETE /(nodes|services|networks|secrets|configs)/:id',
  'POST /networks/(prune|:id/connect|:id/disconnect)',
  'GET /(containers|exec)/:id/json',
  '(GET|PUT|POST) /containers/:id/(archive|top|kill)',
  'POST /(containers/:id/exec|exec/:id/start|exec/:id/resize)',
].map((pattern) => new RegExp(`^${pattern}$`));

/** These names look like labels but are not: a protocol key, the host of pushed images, a log attribute, two reserved stacks, and file names. */
const noLabels = /^shoal\.(bytes|internal|notice|backups|dns-hook|js|sock)$/;

function labelsIn(text: string): string[] {
  const names = text.match(/(?<=['"`])shoal(\.[a-z][a-z-]*)+(?=['"`])/g) ?? [];
  return [...new Set(names)].filter((name) => !noLabels.test(name)).sort();
}

describe('the generated reference', () => {
  for (const [path, make] of Object.entries(pages)) {
    it(`has an up-to-date ${path}`, () => {
      assert.ok(read(path) === make(), `${path} is outdated: run npm run docs`);
    });
  }

  // Another test checks that requestRights has exactly the requests that managers serve.
  it("describes exactly the requests that Shoal adds to Docker's API", () => {
    const ours = Object.keys(requestRights).filter((one) => !dockerRequests.some((form) => form.test(one)));
    assert.deepEqual(Object.values(extensions).flatMap(Object.keys).sort(), ours.sort());
  });

  it('describes exactly the labels that the source names', () => {
    const source = ['agent', 'cli', 'manager', 'proto']
      .flatMap(filesBelow)
      // The labels of the simulated engine are only for tests.
      .filter((path) => /\.tsx?$/.test(path) && !path.includes('/simulated/'))
      .map(read);
    const options = optionDescriptions.map(({ label }) => `'${label}'`);
    assert.deepEqual(labelsIn(labelsPage()), labelsIn([...source, ...options].join('\n')));
  });
});
