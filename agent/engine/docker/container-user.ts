/** Finds the ids of a container's user. The engine reports only the text of `USER`, which may consist of names. */
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { ignoring } from '../../../proto/runtime/errors.ts';
import type { FileOwner } from '../engine.ts';

/** An image chooses the size of its files. This much holds thousands of accounts. */
const maxAccountBytes = 1024 * 1024;
const readTimeoutMs = 60_000;
const isId = (text: string) => /^\d{1,9}$/.test(text);

/** `container` is the container's path in the engine's API. */
export async function containerUser(api: EngineClient, container: string): Promise<FileOwner | undefined> {
  const { Config } = await api.get<{ Config: { User?: string } }>(`${container}/json`);
  if (!Config.User) return { uid: 0, gid: 0 };
  const [user = '', group = ''] = Config.User.split(':');
  const account = isId(user) && group ? [] : await findEntry(api, container, '/etc/passwd', user || '0');
  const groupId = group && !isId(group) ? (await findEntry(api, container, '/etc/group', group))[2] : group;
  const uid = account[2] ?? user;
  const gid = groupId || account[3] || '0';
  return isId(uid) && isId(gid) ? { uid: Number(uid), gid: Number(gid) } : undefined;
}

/** Returns the fields of the line with this name or id, or no fields. */
async function findEntry(api: EngineClient, container: string, path: string, key: string): Promise<string[]> {
  const late = new AbortController();
  const timer = api.clock.after(readTimeoutMs, () => late.abort());
  let archive = '';
  try {
    const request = {
      method: 'GET',
      path: `${container}/archive`,
      query: { path },
      signal: late.signal,
    } as const;
    // An image whose file the engine can't read must still start.
    for await (const bytes of (await api.stream(request, 'not-found').catch(ignoring('not-found'))) ?? []) {
      archive += bytes;
      if (archive.length > maxAccountBytes) break;
    }
  } finally {
    timer.cancel();
  }
  // A tar header ends with null bytes, so the lines of the archive's only file can be found without a parser.
  const entries = archive.split(/[\0\n]+/).map((line) => line.split(':'));
  return entries.find((fields) => fields.length > 2 && fields[isId(key) ? 2 : 0] === key) ?? [];
}
