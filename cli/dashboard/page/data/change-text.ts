/**
 * The differences between specs, written for people. Managers store them as text (`FIELD: OLD → NEW`), with the API's
 * units and with JSON that may be cut off. Pure.
 */
import { formatDurationMs } from '../../../../proto/syntax/duration.ts';
import { formatBytes, formatCpus } from './text.ts';

const fields =
  '(?:ContainerSpec|Labels|Mode|UpdateConfig|RollbackConfig|EndpointSpec|Resources|RestartPolicy|Placement|Networks|LogDriver|ForceUpdate)\\b';
/** A value can contain a semicolon too. In the history of a stack, a difference begins with its service. */
const separator = new RegExp(`; (?=(?:[\\w-]+: )?(?:${fields}|created(?:;|$)))`);
const difference = new RegExp(`^(.*?)(${fields}.*?): (.*)$`, 's');
const jsonToken = /"((?:[^"\\]|\\.)*)"(:\d*)?|[{}[\],]/g;
const punctuation: Readonly<Record<string, string>> = { '{': '(', '}': ')', '[': '', ']': '', ',': ', ' };

function amountText(field: string, digits: string): string {
  const amount = Number(digits);
  if (/(Delay|Monitor|Window|Interval|Timeout|Period)$/.test(field)) return formatDurationMs(amount / 1e6);
  if (field.endsWith('Bytes')) return formatBytes(amount);
  return field.endsWith('NanoCPUs') ? `${formatCpus(amount)} CPUs` : digits;
}

function valueText(field: string, value: string): string {
  if (/^\d+$/.test(value) && !field.includes('Labels')) return amountText(field, value);
  if (!/^([{[]["{]|….*":)/.test(value)) return value;
  return value.replace(/^\{(.*)\}$/s, '$1').replace(jsonToken, (token, word?: string, rest?: string) => {
    if (word === undefined) return punctuation[token]!;
    return rest ? `${word} ${rest === ':' ? '' : amountText(word, rest.slice(1))}` : word;
  });
}

export function readableDifference(line: string): string {
  const [, cause, field, values] = difference.exec(line) ?? [];
  if (!field) return line;
  const object = /^(ContainerSpec\.(?:Secret|Config)s .*)\.(?:Secret|Config)ID$/.exec(field)?.[1];
  if (object) return `${cause}${object}: another version`;
  const readable = values!.split(' → ').map((value) => valueText(field, value));
  return `${cause}${field}: ${readable.join(' → ')}`;
}

/** The fields are those that the audit log leaves out. */
function withoutValues(line: string): string {
  const [, cause, field = '', values = ''] = difference.exec(line) ?? [];
  if (field === 'ContainerSpec.Env') {
    const names = [...values.matchAll(/(?:(?:^| )[+-]|[[,]")([A-Za-z_]\w*)=/g)].map(([, name]) => name);
    return `${cause}${field}: ${[...new Set(names), '(hidden)'].join(' ')}`;
  }
  const mayBeSecret =
    /\b(Command|Args|Test|Labels(?!\.shoal\.|\.com\.docker\.))\b|Driver/.test(field) ||
    /"(Test|Options|DriverOpts)"/.test(values) ||
    (/Mounts|Networks|Healthcheck/.test(field) && values.includes('…'));
  return mayBeSecret ? `${cause}${field}: (hidden)` : line;
}

/** An entry of a history, with a line for each difference. */
export function changeLines(what: string, showsValues: boolean): string[] {
  return what.split(separator).map((line) => readableDifference(showsValues ? line : withoutValues(line)));
}
