export interface TraceStep {
  /** The host's name. */
  readonly Node: string;
  readonly Text: string;
  /** The connection ends at this step. */
  readonly Breaks: boolean;
}

/** A task where the connection may end. */
export interface TraceEnd {
  readonly Task: string;
  readonly Node: string;
  readonly Address: string;
  readonly Steps: readonly TraceStep[];
  readonly Reached: boolean;
  /** Whether a real connection has tested the whole path; otherwise Reached follows from the state of the kernels. */
  readonly Probed: boolean;
}

export interface NetworkTrace {
  readonly From: string;
  readonly To: string;
  readonly Steps: readonly TraceStep[];
  /** One for each address of the name. */
  readonly Ways: readonly {
    readonly Address: string;
    readonly Steps: readonly TraceStep[];
    readonly Ends: readonly TraceEnd[];
  }[];
  /** Whether every path, none, or only some reach a task. */
  readonly Outcome: 'reached' | 'broken' | 'partly';
}

export function outcomeOf(ways: NetworkTrace['Ways']): NetworkTrace['Outcome'] {
  const ends = ways.flatMap(({ Ends }) => Ends);
  const reached = ends.filter(({ Reached }) => Reached).length;
  if (reached === 0) return 'broken';
  return reached === ends.length && ways.every(({ Ends }) => Ends.length > 0) ? 'reached' : 'partly';
}
