/** Makes remedies, and writes them as text. Pure. */
import type { Advised, Remedy } from '../api/problems.ts';
import { duration } from '../syntax/duration.ts';

export function advised(Advice: readonly Remedy[]): Advised {
  return { Advice, Remedies: Advice.map((remedy) => remedyLine(remedy)) };
}

/** The lines of a manager of 0.3.0 become remedies without commands. */
export function adviceOf({ Advice, Remedies }: Partial<Advised>): readonly Remedy[] {
  return Advice ?? Remedies?.map((Text) => ({ Text })) ?? [];
}

export function readOnly(Text: string, Command: string, Host?: string): Remedy {
  return { Text, Command, ...(Host && { Host }), IsReadOnly: true };
}

/** All but the command. With `nowMs`, it has the age of the data. */
export function remedySentence({ Text, Host, DataFrom }: Remedy, nowMs?: number): string {
  const age =
    DataFrom && nowMs !== undefined
      ? ` (the data is ${duration(nowMs - Date.parse(DataFrom)).toLowerCase()} old)`
      : '';
  return `${Text}${age}${Host ? `, on ${Host}` : ''}`;
}

export function remedyLine(remedy: Remedy, nowMs?: number): string {
  return [remedySentence(remedy, nowMs), remedy.Command].filter(Boolean).join(': ');
}
