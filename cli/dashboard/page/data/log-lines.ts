/** Parses a stream of logs that was requested with timestamps and details. Pure. */

export interface LogLine {
  /** The line's time in RFC 3339. Empty for a message from the manager. */
  readonly time: string;
  readonly taskId: string;
  readonly text: string;
  readonly isError: boolean;
}

const headBytes = 8;
// biome-ignore lint/suspicious/noControlCharactersInRegex: colours and cursor movements begin with ESC
const escapeSequences = /\x1b\[[0-?]*[ -/]*[@-~]/g;

/** Returns a function that takes each chunk and returns the completed lines. The logs of a container with a TTY have no frames. */
export function logParser(hasFrames: boolean): (chunk: Uint8Array) => LogLine[] {
  const decoder = new TextDecoder();
  let rest = new Uint8Array();
  const recordBytes = (): number => {
    if (!hasFrames) return rest.indexOf(10) + 1;
    return rest.length < headBytes ? 0 : headBytes + new DataView(rest.buffer, rest.byteOffset).getUint32(4);
  };
  return (chunk) => {
    const joined = new Uint8Array(rest.length + chunk.length);
    joined.set(rest);
    joined.set(chunk, rest.length);
    rest = joined;
    const lines: LogLine[] = [];
    for (let end = recordBytes(); end > 0 && end <= rest.length; end = recordBytes()) {
      const record = decoder.decode(rest.subarray(hasFrames ? headBytes : 0, end));
      const [, time = '', taskId = '', text = record] =
        /^(\S+) \S*com\.docker\.swarm\.task\.id=(\w+)\S* (.*)$/s.exec(record) ?? [];
      lines.push({
        time,
        taskId,
        text: text.replace(escapeSequences, '').trimEnd(),
        isError: hasFrames && rest[0] !== 1,
      });
      rest = rest.subarray(end);
    }
    return lines;
  };
}
