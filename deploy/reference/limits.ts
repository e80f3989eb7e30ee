/** Generates the reference of limits from the tables that the API checks. */

import { longestMatchMs } from '../../manager/api/http/filters.ts';
import { maximumDepth } from '../../manager/api/http/json.ts';
import { maximumBodyBytes } from '../../manager/api/server.ts';
import { mostPorts, openPorts } from '../../proto/networks/published-ports.ts';
import { defaultMaxReplicas, highestMaxReplicas } from '../../proto/options/cluster-settings.ts';
import { boundOf, fieldLimits, type Limit, limits } from '../../proto/options/limits.ts';
import { authLimits, authTimeoutSeconds, longestAuthPath } from '../../proto/routes/auth.ts';
import { headerLimits } from '../../proto/routes/response-headers.ts';
import { mostRateRequests, ratePeriodSeconds } from '../../proto/routes/route.ts';
import { mostErrorPageBytes, routeLimits } from '../../proto/routes/route-limits.ts';
import { code, page, table } from './markdown.ts';

const number = (value: number) => value.toLocaleString('en-US');

const { body, filter, labelFilter, ...others } = limits;
const ofSpecs = Object.values(others);
const sizeOf = ({ most, unit }: Limit) => `${number(most)} ${unit}`;

/** The values that have checks of their own. */
const ranges = {
  ...Object.fromEntries([body, filter, labelFilter].map((limit) => [limit.what, sizeOf(limit)])),
  "a request's body": `${maximumBodyBytes / 2 ** 20} MiB (an import: 256 MiB) and ${maximumDepth} levels`,
  "a request's URL and headers": '256 KiB',
  'all changes of one request': '16 MiB',
  'a compose file': '8 MiB, 200,000 values, 64 levels',
  'the regular expressions of a filter': `${longestMatchMs} ms`,
  'the name of a service or network; of a secret or config': '63 characters; 64',
  "an image's name": '512 characters',
  'a secret; a config': 'less than 500 KiB; less than 1,000 KiB',
  "replicas; a job's `MaxConcurrent` and `TotalCompletions`": `up to ${number(defaultMaxReplicas)} (\`swarm update --max-replicas\`, at most ${number(highestMaxReplicas)})`,
  '`shoal.autoscale.min`, `.max`': '0 to 10,000, and 1 to 10,000',
  '`shoal.cron.history`': '0 to 100',
  '`shoal.job.timeout`': '1 s to 30 days',
  '`shoal.rebalance`': 'up to 9,999',
  '`shoal.volume.headroom`': 'up to `1024g`; an admin gets a warning for more, and `1024g` applies',
  '`shoal.route.wait`; `shoal.backup.max-pause`': 'up to 10 minutes; up to an hour',
  '`shoal.route.headers`': `${headerLimits.headers} headers, with ${number(headerLimits.characters)} characters in all`,
  'the config of `shoal.route.error-page`': `${mostErrorPageBytes / 1024} KiB`,
  "a route's `auth`": `a path of ${longestAuthPath} characters; an answer within ${authTimeoutSeconds} s, with ${authLimits.cookies} cookies and ${authLimits.headerBytes / 1024} KiB of cookies and headers about the user; the body of a refusal is cut off after ${authLimits.bodyBytes / 1024} KiB`,
  "a route's `rate`": `1 to ${number(mostRateRequests)} requests in one of the periods ${Object.keys(ratePeriodSeconds).map(code).join(', ')}`,
  'the durations of autoscaling, `shoal.volume.replace-after`, `--restart-grace`': 'up to a day',
  'durations in a spec': 'up to 292 years',
  'sizes, generic resources and other numbers': 'up to 2^53',
  'published ports of a service': `up to ${number(mostPorts)}`,
  'automatically assigned ports': `${openPorts.first} to ${openPorts.last}`,
  '`--dispatcher-heartbeat`': 'from 10ms',
  subnets: '/29 to /8 (IPv6: /7)',
  '`--default-addr-pool`': 'one subnet to /8',
  '`com.docker.network.driver.mtu`': '68 to 65535, or 0 for the default',
  users: '10,000, each with 100 stacks and 100 grants of 255 characters',
  webhooks: '10, each with a URL of 4,096 characters',
  'images, blobs and host paths in one request': '500, 1,000 and 2,000',
};

export function limitsPage(): string {
  const columns = ['value', 'limit', 'admins', 'name'];
  const byDefault = { raised: new Map(), warn() {} };
  const rows = (all: readonly Limit[]) =>
    all
      .filter(({ what }) => what !== '')
      .map((limit) => [
        limit.what,
        sizeOf(limit),
        ...(limit.name ? [number(boundOf(limit, byDefault)), code(limit.name)] : ['any', '']),
      ]);
  return page(
    'Limits',
    'A manager refuses a request that exceeds a limit, and names the field and the limit.',
    'An object from an earlier release may exceed the limits of fields, stacks, templates and routes. It keeps running, and you can deploy it again, change it, roll it back and remove it. A value above its limit may stay or shrink, but not grow.',
    '## Admins',
    'An admin who exceeds a limit of fields, stacks or templates gets a warning instead. For secrets, configs and one-off containers outside of a deploy, the warning is in the log of the manager.',
    'Some large values slow down the managers or HAProxy for all stacks. The limits of these values have a name. Even an admin is refused above the number in the column `admins`, or above a limit of [routes](#routes). The refusal names the command that raises that number:',
    '    shoal swarm update --limit passwords=3200 --limit mounts=2000\n    shoal swarm update --limit mounts=          # restores the default',
    'For other users, the limits on this page always apply. They can deploy and change a larger stack that an admin has created, but not enlarge it.',
    '## Fields',
    "These limits apply to the specs and other bodies of requests to the cluster. Admins can exceed them only in services, the cluster's networks, secrets and configs. Items are separated by commas. The lists of one field count together, such as the aliases on all networks of a service.",
    table(columns, rows(fieldLimits)),
    '## Stacks and templates',
    'The work of a template is counted in steps. Each text, action, field, argument and round of a loop is one step, and a long argument is several. For example, `{{.Task.Slot}}` takes two steps.',
    table(columns, rows(ofSpecs)),
    '## Routes',
    "All stacks share each node's HAProxy, which these limits keep quick to start. A service outside of stacks counts as a stack. For a user with a pattern of stacks, all its stacks count as one. A service with autoscaling counts as having `shoal.autoscale.max` replicas. A SHA hash of a password counts once for each 5,000 rounds.",
    table(
      ['value', 'limit', 'name'],
      Object.values(routeLimits).map(({ what, most, name }) => [what, number(most), code(name)]),
    ),
    `These limits hold for admins too, until they [raise](#admins) one. Each password hash adds about 3 ms to every reload of HAProxy, and changes of other routes wait for that. Both limits of passwords can be raised to ${number(routeLimits.passwords.highest)}. While the cluster has more than ${number(routeLimits.allPasswords.most)} hashes, only admins can add one. If all routes together would take more than about 36 s to load, those of the costliest services answer 503, and \`doctor\` names them.`,
    '## Other ranges',
    table(['value', 'range'], Object.entries(ranges)),
    'A service above the limit of replicas keeps its tasks, but gets no more until you raise the limit. Autoscaling stops there too. Each reconciliation costs the leader 0.3 s of CPU time per 100,000 tasks.',
    'As in Docker, `--task-history-limit` and `--max-snapshots` have no maximum; managers keep the history in memory and the snapshots on disk. The number of stacks has no limit either.',
    'Only the addresses of their networks limit the number of services. A service with a published port or a route takes one address of the ingress network, and each of its tasks another. So a /20 holds about 2,000 such services, and a /24 about 125. `shoal network grow ingress` [enlarges that network](../networks.md#a-larger-ingress-network).',
  );
}
