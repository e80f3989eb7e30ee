/**
 * Answers the managers' diagnostic queries, from the node's desired and actual state or with a probe, without changing anything.
 * In: a query. Out: its answer, or an error message.
 */
import type { ArrivalQuestion } from '../../../proto/generated/shoal/v1/ArrivalQuestion.ts';
import type { EndpointsAnswer } from '../../../proto/generated/shoal/v1/EndpointsAnswer.ts';
import type { EndpointsQuestion } from '../../../proto/generated/shoal/v1/EndpointsQuestion.ts';
import type { TraceQuestion } from '../../../proto/generated/shoal/v1/TraceQuestion.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Kernel } from '../kernel/kernel.ts';
import { runProbe } from '../probe/probe.ts';
import { arrivalAt, networkFiles } from './arrival-trace.ts';
import { type PublishedConnection, traceFromOutside } from './ingress-trace.ts';
import { difference, type TraceContext, traceFrom } from './task-trace.ts';

export async function answerQuery(
  question: EndpointsQuestion,
  look: () => Promise<TraceContext>,
  kernel: Kernel,
): Promise<EndpointsAnswer> {
  const question_id = question.id ?? '';
  try {
    if (question.probe) return { question_id, probe: await runProbe(kernel, question.probe) };
    const context = await look();
    const { revision } = context.desired;
    return { question_id, revision, ...(await answerFrom(question, context, kernel)) };
  } catch (error) {
    return { question_id, error: messageOf(error) };
  }
}

async function answerFrom(
  { difference: asksDifference, trace, arrival }: EndpointsQuestion,
  context: TraceContext,
  kernel: Kernel,
): Promise<EndpointsAnswer> {
  if (asksDifference) return { operations: difference(context) };
  if (trace?.published_port) return traceFromOutside(publishedOf(trace), context);
  if (trace) return traceFrom(connectionOf(trace), context);
  if (arrival) return { arrivals: await arrivals(arrival, context, kernel) };
  throw new ShoalError(
    'not-supported',
    'this version of shoald does not support the query: update shoald on the node',
  );
}

function connectionOf({ addresses, name, ipv6 }: TraceQuestion) {
  return {
    addresses: new Map(Object.entries(addresses ?? {}).map(([id, list]) => [id, list.split(',')] as const)),
    name: name ?? '',
    isIpv6: ipv6 === true,
  };
}

function publishedOf(question: TraceQuestion): PublishedConnection {
  return {
    port: question.published_port ?? 0,
    protocol: question.protocol === 'udp' ? 'udp' : 'tcp',
    isIpv6: question.ipv6 === true,
    ...(question.published_address ? { address: question.published_address } : {}),
  };
}

async function arrivals(question: ArrivalQuestion, context: TraceContext, kernel: Kernel) {
  const { from_node_id = '', port = 0, protocol, targets = [] } = question;
  return Promise.all(
    targets.map(async ({ network_id = '', address = '', pid = 0 }) => {
      const files = pid > 0 ? await kernel.processFiles(pid, networkFiles) : undefined;
      const arrival = { fromNodeId: from_node_id, networkId: network_id, address, port, files };
      return { steps: arrivalAt({ ...arrival, protocol: protocol === 'udp' ? 'udp' : 'tcp' }, context) };
    }),
  );
}
