/** Formats the differences between specs for people, with units and without JSON. Pure. */
import type { HistoryEntry } from '../../../../proto/api/services.ts';
import { isDurationField } from '../../../../proto/objects/duration-text.ts';
import type { FieldChange } from '../../../../proto/objects/service.ts';
import { lineWithoutSecrets } from '../../../../proto/objects/spec-diff.ts';
import { formatDurationMs } from '../../../../proto/syntax/duration.ts';
import { formatBytes, formatCpus } from './text.ts';

function amountText(field: string, amount: number): string {
  if (isDurationField(field)) return formatDurationMs(amount / 1e6);
  if (field.endsWith('Bytes')) return formatBytes(amount);
  return field.endsWith('NanoCPUs') ? `${formatCpus(amount)} CPUs` : String(amount);
}

function valueText(field: string, value: unknown, isNested = false): string {
  if (typeof value === 'number') return amountText(field, value);
  if (typeof value !== 'object' || value === null) return String(value ?? '(not set)');
  if (Array.isArray(value)) return value.map((item) => valueText(field, item, true)).join(', ');
  const text = Object.entries(value)
    .map(([key, inner]) => `${key} ${valueText(key, inner, true)}`)
    .join(', ');
  return isNested || text === '' ? `(${text})` : text;
}

function changeText({ Field, From, To, Removed, Added = [], IsReordered }: FieldChange): string {
  const object = /^(ContainerSpec\.(?:Secret|Config)s .*)\.(?:Secret|Config)ID$/.exec(Field)?.[1];
  if (object) return `${object}: another version`;
  if (IsReordered) return `${Field}: another order`;
  if (Removed)
    return [`${Field}:`, ...Removed.map((one) => `-${one}`), ...Added.map((one) => `+${one}`)].join(' ');
  if (From === undefined && To === undefined) return `${Field}: (hidden)`;
  return `${Field}: ${valueText(Field, From)} → ${valueText(Field, To)}`;
}

export function differenceLines(changes: readonly FieldChange[], showsValues: boolean): string[] {
  return changes.map((change) =>
    (change.MayBeSecret && !showsValues ? lineWithoutSecrets : changeText)(change),
  );
}

/** Formats a history entry, with a line for each difference. */
export function changeLines({ Updates = [] }: Pick<HistoryEntry, 'Updates'>, showsValues: boolean): string[] {
  return Updates.flatMap(({ Summary, Changes }) => {
    const [first, ...rest] = differenceLines(Changes, showsValues);
    return [[Summary, first].filter(Boolean).join(': '), ...rest];
  });
}
