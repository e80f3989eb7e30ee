/** Reads the passwords of a route. Pure. In: a file in the format of htpasswd. Out: its entries, or a fault that contains nothing of the file. */
import type { RouteFault } from './route.ts';

const userName = /^[\w.@+-]{1,64}$/;
const bcrypt = /^\$2[aby]\$(\d\d)\$[./A-Za-z0-9]{53}$/;
const shaCrypt = /^\$[56]\$(?:rounds=(\d+)\$)?[./A-Za-z0-9]{1,16}\$[./A-Za-z0-9]{43,86}$/;
/** A thread of HAProxy serves no other request while it computes a hash. Both limits take about 100 ms. */
const highestCost = 10;
const mostRounds = 100_000;

/** Returns the entries as USER:HASH, which contain no character that is special to HAProxy. */
export function parsePasswords(text: string): string[] | RouteFault {
  const entries = new Map<string, string>();
  for (const [index, raw] of text.split('\n').entries()) {
    const line = raw.trim();
    if (line === '' || line.startsWith('#')) continue;
    const [user = '', hash = ''] = line.split(':');
    const fault = entries.has(user) ? 'repeats a user' : faultOf(user, hash);
    if (fault) return { fault: `line ${index + 1} ${fault}` };
    entries.set(user, `${user}:${hash}`);
  }
  return entries.size > 0
    ? [...entries.values()]
    : { fault: 'there is no user: add one with "htpasswd -nB USER"' };
}

function faultOf(user: string, hash: string): string | undefined {
  const remedy = 'write it with "htpasswd -nB USER"';
  const [cost, rounds] = [bcrypt.exec(hash), shaCrypt.exec(hash)];
  if (hash.startsWith('$apr1$')) return `has htpasswd's MD5 hash, which HAProxy can't check: ${remedy}`;
  if (hash.startsWith('$$'))
    return 'has doubled dollar signs, which only a compose file needs: write each once';
  if (!cost && !rounds) return `is not USER:HASH with a bcrypt, SHA-256 or SHA-512 hash: ${remedy}`;
  if (Number(cost?.[1]) > highestCost || Number(rounds?.[1]) > mostRounds)
    return `has a hash that would hold up other requests (bcrypt's cost may be ${highestCost}, and SHA may have ${mostRounds} rounds): ${remedy}`;
  return userName.test(user)
    ? undefined
    : 'has a user name with other characters than letters, digits and . _ @ + -';
}

/** Nodes ask for the costs at each change of a task. */
const costs = new WeakMap<readonly string[], number>();

/** HAProxy computes each hash once when it loads a list. The unit is a hash with htpasswd's default cost, which takes about 3 ms. */
export function costOf(users: readonly string[]): number {
  const cost =
    costs.get(users) ??
    users.reduce((total, user) => {
      const hash = user.slice(user.indexOf(':') + 1);
      const [exponent, rounds] = [bcrypt.exec(hash)?.[1] ?? 0, shaCrypt.exec(hash)?.[1] ?? 0];
      return total + Math.ceil(Math.max(2 ** (Number(exponent) - 5), Number(rounds) / 5_000));
    }, 0);
  costs.set(users, cost);
  return cost;
}

/** Identifies a list of passwords for nodes. A secret's name is looked up in the service's stack first. */
export function passwordsId(stack: string | undefined, secret: string): string {
  return `${stack ?? ''}/${secret}`;
}
