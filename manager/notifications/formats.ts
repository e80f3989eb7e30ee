/** Writes a notification as the headers and body of a request: as JSON, or for Slack, Teams or ntfy. Pure. */

import type { Notification, WebhookFormat } from '../../proto/api/notifications.ts';
import { objectText, type Problem } from '../../proto/api/problems.ts';
import { remedyLine } from '../../proto/problems/remedies.ts';
import { plainShoal, withPlainCommands } from '../../proto/syntax/recommended-commands.ts';
import { cut } from './plan.ts';

export interface Payload {
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/** Slack refuses a section of more than 3,000 characters. */
const slackBytes = 3_000;
/** Discord refuses a text of more than 2,000 characters, which include the title. */
const markdownBytes = 1_800;
/** ntfy turns a message of more than 4,096 bytes into an attachment. */
const ntfyBytes = 4_000;
/** Teams refuses a message of more than 28 KB, which include the JSON around each line. */
const teamsBytes = 4_000;
/** Space reserved for the message's last line, which gives the number of omitted problems. */
const lastLineBytes = 100;
/** Slack's limit for a heading. */
const maxTitleLength = 150;
const json = { 'Content-Type': 'application/json' };

export function formatPayload(format: WebhookFormat, message: Notification): Payload {
  if (format === 'json') return { headers: json, body: withPlainCommands(JSON.stringify(message)) };
  return { slack: forSlack, teams: forTeams, ntfy: forNtfy }[format](message);
}

function forSlack(message: Notification): Payload {
  const escaped = (text: string) => text.replace(/&/g, '&amp;').replace(/</g, '&lt;').replace(/>/g, '&gt;');
  const plain = (text: string) => ({ type: 'plain_text', text, emoji: false });
  const title = titleOf(message);
  const blocks = [
    { type: 'header', text: plain(title) },
    { type: 'section', text: plain(fitted(message, slackBytes, escaped)) },
  ];
  // Mattermost and Discord ignore the blocks, and show this text as Markdown.
  const text = [title, '```', fitted(message, markdownBytes, forCodeBlock), '```'].join('\n');
  const body = { text, blocks, mrkdwn: false, unfurl_links: false, unfurl_media: false };
  return { headers: json, body: JSON.stringify(body) };
}

/** Keeps text from ending the block or mentioning anyone. Entities are not decoded there, so a command's `&&` and `<` stay. */
function forCodeBlock(text: string): string {
  return text
    .replace(/`{3,}/g, "'''")
    .replace(/<(?! )/g, '&lt;')
    .replace(/@(?=everyone|here|channel|all)/gi, '[@]');
}

/** Returns an Adaptive Card. Its TextRun is never read as Markdown, unlike a TextBlock. */
function forTeams(message: Notification): Payload {
  const block = (text: string, spacing: 'default' | 'none', weight = 'default') => ({
    type: 'RichTextBlock',
    spacing,
    inlines: [{ type: 'TextRun', text, weight }],
  });
  const lines = fitted(message, teamsBytes, (text) => text)
    .split('\n\n')
    .flatMap((paragraph) =>
      paragraph.split('\n').map((text, at) => block(text, at === 0 ? 'default' : 'none')),
    );
  const content = {
    type: 'AdaptiveCard',
    version: '1.2',
    body: [block(titleOf(message), 'none', 'bolder'), ...lines],
  };
  const attachments = [{ contentType: 'application/vnd.microsoft.card.adaptive', content }];
  return { headers: json, body: JSON.stringify({ type: 'message', attachments }) };
}

function forNtfy(message: Notification): Payload {
  const isBad = message.Began.some(({ IsNote }) => !IsNote);
  const headers = {
    'Content-Type': 'text/plain; charset=utf-8',
    Title: titleOf(message),
    Priority: isBad ? 'high' : 'default',
    Tags: isBad ? 'warning' : message.Began.length > 0 ? 'information_source' : 'white_check_mark',
  };
  return { headers, body: fitted(message, ntfyBytes, (text) => text) };
}

/** The title has only characters that are safe in an HTTP header and in Slack. */
function titleOf({ Type, Began, Ended, Omitted }: Notification): string {
  const safe = (name: string) => withoutLinks(name.replace(/[^\w .:/-]/g, '_')).slice(0, 48);
  const part = (problems: readonly Problem[], count: number, what: string) => {
    if (count === 0) return [];
    const [only] = count === 1 ? problems : [];
    return only ? `problem of ${safe(objectText(only.Object))} ${what}` : `${count} problems ${what}`;
  };
  const problems = Began.filter(({ IsNote }) => !IsNote);
  const images = Began.filter(({ Kind }) => Kind === 'image-outdated');
  const outdated =
    images.length === 1 ? `${safe(objectText(images[0]!.Object))} is` : `${images.length} images are`;
  const parts = [
    part(problems, problems.length + Omitted, 'began'),
    part(Ended, Ended.length, 'ended'),
    images.length > 0 ? `${outdated} outdated` : [],
  ].flat();
  return `Shoal: ${Type === 'test' ? 'test' : parts.join(', ')}`.slice(0, maxTitleLength);
}

/** Returns as many paragraphs as fit into `maxBytes`, followed by the number of omitted problems. */
function fitted(message: Notification, maxBytes: number, escaped: (text: string) => string): string {
  const { Type, Cluster, Manager, Began, Ended, Omitted } = message;
  const sender = escaped(`Sent by manager ${line(Manager, 64)} of cluster ${Cluster.ID}.`);
  if (Type === 'test') return `This is a test. The cluster's problems will be reported here.\n\n${sender}`;
  const shown: string[] = [];
  let freeBytes = maxBytes - lastLineBytes - Buffer.byteLength(sender);
  for (const paragraph of [
    ...Began.map((problem) => startText(problem, Date.parse(message.Time))),
    ...Ended.map(endText),
  ].map(escaped)) {
    const bytes = Buffer.byteLength(paragraph) + 2;
    if (bytes > freeBytes) continue;
    freeBytes -= bytes;
    shown.push(paragraph);
  }
  const more = Began.length + Ended.length + Omitted - shown.length;
  const rest = more > 0 ? [`${more} more not shown. "${plainShoal} doctor" lists the current problems.`] : [];
  return [...shown, ...rest, sender].join('\n\n');
}

function startText({ Object: object, Cause, Since, Advice, IsNote }: Problem, nowMs: number): string {
  return [
    `${IsNote ? 'Note' : 'Problem'}: ${line(objectText(object), 100)}: ${line(Cause, 500)}`,
    `Since ${timeText(Since)}`,
    ...Advice.slice(0, 3).map((remedy) => `→ ${line(remedyLine(remedy, nowMs), 600)}`),
  ].join('\n');
}

function endText({ Object: object, Cause, Since }: Problem): string {
  return `Ended: ${line(objectText(object), 100)}: ${line(Cause, 150)} (began ${timeText(Since)})`;
}

function timeText(time: string): string {
  return time.replace(/^(.{10})T(.{8}).*Z$/, '$1 $2 UTC');
}

/** Removes line breaks, so that text from users can't pose as a remedy or another problem on a line of its own. */
function line(text: string, length: number): string {
  return cut(
    withoutLinks(
      withPlainCommands(text)
        .replace(/[\s\p{Cc}\p{Cf}]+/gu, ' ')
        .trim(),
    ),
    length,
  );
}

/** Alters URLs so that they aren't clickable, because the Slack and ntfy apps show them as links even in plain text. */
function withoutLinks(text: string): string {
  return text.replace(/:\/\//g, '[:]//').replace(/\b(www)\./gi, '$1[.]');
}
