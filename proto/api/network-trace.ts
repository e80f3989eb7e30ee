export interface TraceStep {
  /** The host's name. */
  readonly Node: string;
  readonly Text: string;
  /** Whether the connection fails at this step. */
  readonly Breaks: boolean;
}

/** A task that the connection may reach. */
export interface TraceEnd {
  readonly Task: string;
  readonly Node: string;
  readonly Address: string;
  readonly Steps: readonly TraceStep[];
  readonly Reached: boolean;
  /** Whether a real connection has tested the whole path. If false, `Reached` is inferred from the nodes' kernel state. */
  readonly Probed: boolean;
}

export interface NetworkTrace {
  readonly From: string;
  readonly To: string;
  readonly Steps: readonly TraceStep[];
  /** One path for each address that the name resolves to. */
  readonly Ways: readonly {
    readonly Address: string;
    readonly Steps: readonly TraceStep[];
    readonly Ends: readonly TraceEnd[];
  }[];
  /** Whether all paths reach a task (`reached`), none does (`broken`), or only some do (`partly`). */
  readonly Outcome: 'reached' | 'broken' | 'partly';
}

export function outcomeOf(ways: NetworkTrace['Ways']): NetworkTrace['Outcome'] {
  const ends = ways.flatMap(({ Ends }) => Ends);
  const reached = ends.filter(({ Reached }) => Reached).length;
  if (reached === 0) return 'broken';
  return reached === ends.length && ways.every(({ Ends }) => Ends.length > 0) ? 'reached' : 'partly';
}
