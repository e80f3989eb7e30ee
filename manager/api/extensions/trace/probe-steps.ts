/** Adds the results of probes to a trace as steps, and decides which of the trace's paths work. Pure. */

import { type NetworkTrace, outcomeOf, type TraceStep } from '../../../../proto/api/network-trace.ts';
import type { NetworkProbeResult } from '../../../../proto/generated/shoal/v1/NetworkProbeResult.ts';
import { joinHostPort } from '../../../../proto/syntax/host-port.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';

type Way = NetworkTrace['Ways'][number];

/** A TCP connection that was tried. */
export interface Attempt {
  readonly node: string;
  /** Where the connection started, as text such as `from the task`. */
  readonly origin: string;
  readonly address: string;
  readonly port: number;
  /** The outcome, with the same values as in NetworkProbeResult. */
  readonly outcome: string;
}

const seeDoctor = `"${shoal} doctor" looks for the cause`;
const connectionWords: Readonly<Record<string, string>> = {
  accepted: 'was accepted',
  refused: 'was refused: no program listens there, or a firewall rejects it',
  timeout: `got no answer: a firewall may be dropping it, for example with a custom rule in DOCKER-USER; ${seeDoctor}`,
  unreachable: `failed, because the address is unreachable; ${seeDoctor}`,
};
const lookupWords: Readonly<Record<string, string>> = {
  unknown: 'was answered, but the server does not know the name',
  failed: `was answered with an error; ${seeDoctor}`,
  refused: `was refused; ${seeDoctor}`,
  timeout: `got no answer: the host’s firewall may drop it; ${seeDoctor}`,
};

export function withNote(trace: NetworkTrace, Node: string, Text: string): NetworkTrace {
  return { ...trace, Steps: [...trace.Steps, { Node, Text, Breaks: false }] };
}

export function lookupStep(
  Node: string,
  name: string,
  { Ways }: NetworkTrace,
  result: NetworkProbeResult,
): TraceStep {
  const { dns_server, lookup = '', addresses = [] } = result;
  const query = `a DNS query for ${name} from the task to ${dns_server}`;
  if (lookup !== 'answered') return { Node, Text: `${query} ${lookupWords[lookup] ?? lookup}`, Breaks: true };
  const isExpected = Ways.some(({ Address }) => addresses.includes(Address));
  const Text = `${query} was answered with ${addresses.join(', ')}${isExpected ? '' : ', which is not the expected address'}`;
  return { Node, Text, Breaks: !isExpected };
}

/**
 * Adds connection attempts to a trace. `attempts` has the connections to tasks, by address. `entryOf` returns the connection to a path's virtual address
 * or published port. It returns 'direct' if the path has neither, and undefined if no connection was tried.
 */
export function withAttempts(
  trace: NetworkTrace,
  attempts: ReadonlyMap<string, Attempt>,
  entryOf: (way: Way) => Attempt | 'direct' | undefined,
): NetworkTrace {
  const isResolved = !trace.Steps.some(({ Breaks }) => Breaks);
  const Ways = trace.Ways.map((way): Way => {
    const entry = entryOf(way);
    const direct = way.Ends.map(({ Address, Reached }) => (Reached ? attempts.get(Address) : undefined));
    const entryStep = typeof entry === 'object' ? stepOf(entry) : undefined;
    // A task that fails a direct connection may also have caused the entry's failure, so that failure says nothing about other tasks.
    const isExplained = direct.some((attempt) => attempt !== undefined && !isAccepted(attempt));
    const isEntryBroken = entryStep?.Breaks === true && !isExplained;
    const isEntryTested = entry === 'direct' || entryStep?.Breaks === false;
    const Ends = way.Ends.map((end, at) => {
      const attempt = direct[at];
      const Steps = attempt ? [...end.Steps, stepOf(attempt)] : end.Steps;
      const Reached = isResolved && !isEntryBroken && !Steps.some(({ Breaks }) => Breaks);
      return { ...end, Steps, Reached, Probed: attempt !== undefined && (isEntryTested || !Reached) };
    });
    return {
      ...way,
      Steps: entryStep ? [...way.Steps, { ...entryStep, Breaks: isEntryBroken }] : way.Steps,
      Ends,
    };
  });
  return { ...trace, Ways, Outcome: outcomeOf(Ways) };
}

function isAccepted({ outcome }: Attempt): boolean {
  return outcome === 'accepted';
}

function stepOf(attempt: Attempt): TraceStep {
  const { node, origin, address, port, outcome } = attempt;
  const to = joinHostPort(address, port);
  const Text = `a TCP connection ${origin} to ${to} ${connectionWords[outcome] ?? outcome}`;
  return { Node: node, Text, Breaks: !isAccepted(attempt) };
}
