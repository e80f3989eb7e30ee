/** The forms of what nodes report about their hosts, their tasks' usage, and commands in tasks. Pure. */
import { z } from 'zod';
import type { ExecFailure } from '../../proto/generated/shoal/v1/ExecFailure.ts';
import type { ExecMade } from '../../proto/generated/shoal/v1/ExecMade.ts';
import type { ExecOver } from '../../proto/generated/shoal/v1/ExecOver.ts';
import type { ExecReport } from '../../proto/generated/shoal/v1/ExecReport.ts';
import type { HostDisk } from '../../proto/generated/shoal/v1/HostDisk.ts';
import type { HostResponse } from '../../proto/generated/shoal/v1/HostResponse.ts';
import type { NodeMemory } from '../../proto/generated/shoal/v1/NodeMemory.ts';
import type { PortProbe } from '../../proto/generated/shoal/v1/PortProbe.ts';
import type { TaskMemory } from '../../proto/generated/shoal/v1/TaskMemory.ts';
import type { UsageReport } from '../../proto/generated/shoal/v1/UsageReport.ts';
import type { UsageSample } from '../../proto/generated/shoal/v1/UsageSample.ts';
import type { UsageTotal } from '../../proto/generated/shoal/v1/UsageTotal.ts';
import type { UsageTotals } from '../../proto/generated/shoal/v1/UsageTotals.ts';
import {
  address,
  anyValue,
  dictionary,
  finite,
  json,
  linePattern,
  list,
  maxWordLength,
  message,
  path,
  port,
  text,
  word,
  wordPattern,
} from './forms.ts';
import { probeResult } from './network-forms.ts';

const sentence = text(4_096);
const megabyte = 2 ** 20;
const maxProbes = 65_536;
const strings = z.string().array();

const largestLog = z.object({
  Path: z.string().regex(linePattern).startsWith('/'),
  Bytes: z.number(),
  Container: z.string(),
  Service: z.string().regex(wordPattern).optional(),
});

const firewall = z.object({
  HasUfw: z.boolean(),
  PortsWithoutRule: z.number().array().optional(),
  Firewalld: z.object({ Bridges: strings, HasTunnels: z.boolean() }).optional(),
  DroppingChains: z.array(
    z.object({
      Name: z.string().regex(/^\w+ [\w./-]+ [\w./-]+$/),
      Hook: z.enum(['input', 'forward', 'output']),
      AcceptsBridges: z.boolean(),
      AcceptsTunnels: z.boolean(),
    }),
  ),
  UserRules: z.object({ Rule: z.string(), Packets: z.number() }).array(),
  MasqueradedSubnets: strings.optional(),
});

const taskProbes = z.object({
  Failed: z.array(
    z.object({
      Kind: z.enum(['dns', 'virtual-address', 'task']),
      To: z.string().regex(wordPattern).optional(),
      TaskID: z.string().regex(wordPattern),
      Network: z.string().regex(linePattern).max(maxWordLength),
      IsEncrypted: z.boolean(),
      Address: z.string().max(maxWordLength),
    }),
  ),
  Error: z.string().max(4_096).optional(),
  Untested: z.int().nonnegative().optional(),
});

const cleanupPlan = z.object({
  Items: z.array(
    z.object({
      Kind: z.enum(['container', 'image']),
      Name: z.string(),
      Rule: z.enum(['after', 'min-free', 'keep']),
      InMs: z.number().nullish(),
      Reason: z.string().optional(),
    }),
  ),
  Disk: z.object({ Path: z.string(), FreePercent: z.number().nullish() }).optional(),
});

const routeRequest = z.object({
  Time: z.string(),
  Client: z.string(),
  Method: z.string(),
  Host: z.string(),
  Path: z.string(),
  Status: z.number(),
  DurationMs: z.number(),
  ServiceID: z.string(),
  Task: z.string(),
  Reason: z.string(),
  User: z.string().optional(),
});
const routeLog = z.object({
  requests: routeRequest.array(),
  position: z.int(),
  reach: z.strictObject({ Requests: z.iso.datetime(), Errors: z.iso.datetime() }).optional(),
});
const entry = z.object({ Held: strings, HasKeepalived: z.boolean(), Failure: z.string().optional() });

const disk = message<HostDisk>({
  path,
  has_images: anyValue,
  used_share: finite,
  used_inode_share: finite,
  largest_log_json: json(largestLog, 8_192),
});

export const hostResponse = message<HostResponse>({
  id: anyValue,
  error: sentence,
  now_ms: finite,
  disks: list(10, disk),
  certificate_pem: text(65_536),
  arrived_probes: list(maxProbes, anyValue),
  removed_images: anyValue,
  network_probes: list(maxProbes, probeResult),
  firewall_json: json(firewall, megabyte),
  cleanup_plan_json: json(cleanupPlan, 8 * megabyte),
  unmeasured_disk: path,
  route_log_json: json(routeLog, 32 * megabyte),
  promotion_obstacle: sentence,
  probe_sources: list(maxProbes, message<PortProbe>({ token: anyValue, protocol: word, address, port })),
  entry_json: json(entry, 65_536),
  next_kernel_fault: text(500),
  task_probes_json: json(taskProbes, megabyte),
});

const maxMetrics = 100;
/** A task's program chooses its metrics, so a value that is not a number is no fault of the node. The collector ignores such values. */
const usageSample = message<UsageSample>({
  task_id: word,
  nano_cpus: anyValue,
  _nano_cpus: anyValue,
  memory_bytes: anyValue,
  metrics: dictionary(maxMetrics, () => anyValue),
  problems: dictionary(maxMetrics, () => text(500)),
});
const usageTotal = message<UsageTotal>({ id: word, nano_cpus: finite, memory_bytes: finite });
const taskMemory = message<TaskMemory>({ task_id: word, bytes: finite, is_settled: anyValue });

/** The collector keeps only what concerns the node's own tasks, which limits these lists. */
export const usageReport = message<UsageReport>({
  samples: list(Infinity, usageSample),
  totals: message<UsageTotals>({ services: list(Infinity, usageTotal) }),
  memory: message<NodeMemory>({ for_tasks_bytes: finite, tasks: list(10_000, taskMemory) }),
});

export const execReport = message<ExecReport>({
  report: anyValue,
  hello: word,
  made: message<ExecMade>({ container_id: word }),
  started: anyValue,
  output: anyValue,
  over: message<ExecOver>({ is_running: anyValue, exit_code: anyValue }),
  failure: message<ExecFailure>({ code: word, message: sentence }),
});
