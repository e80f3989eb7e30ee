/** Finds the socket through which commands share a login, with OpenSSH's ControlMaster. In: ssh's arguments for a host. Out: the socket, or none. */
import { createHash } from 'node:crypto';
import { accessSync, constants, existsSync, lstatSync, mkdirSync, rmSync, statSync } from 'node:fs';
import { userInfo } from 'node:os';
import { realClock } from '../runtime.ts';
import { outputOf } from './child-output.ts';

/** How long a login stays open after its last command. */
const idleSeconds = 60;
/** A host checks keys and groups only at a login, so even commands without a pause log in again after this time. */
const longestUseMs = 600_000;
/** An ssh that has been stopped with a signal never answers. */
const stopTimeoutMs = 500;

export interface SharedLogin {
  readonly socket: string;
  /** Whether the socket is from the user's own ControlPath. Such a login may lack the client's timeouts, and the client never ends it. */
  readonly isUsers: boolean;
}

export async function findSharedLogin(sshWords: readonly string[]): Promise<SharedLogin | undefined> {
  // OpenSSH for Windows can't share a login.
  if (process.platform === 'win32') return undefined;
  const { stdout: settings, error } = await outputOf(['ssh', '-G', ...sshWords]);
  if (error) return undefined;
  const valuesOf = (names: string) => settings.match(new RegExp(`(?<=^(${names}) ).*`, 'gm')) ?? [];
  const [usersSocket] = valuesOf('controlpath');
  if (usersSocket) return { socket: usersSocket, isUsers: true };
  // ssh would hide the errors of a proxy, and Ctrl-C in the first command would end the proxy of all others.
  if (valuesOf('proxyjump|proxycommand').length > 0) return undefined;
  const files = [
    ...valuesOf('identityfile|certificatefile'),
    ...valuesOf('userknownhostsfile|globalknownhostsfile').flatMap((list) => list.split(' ')),
  ];
  // Only ssh can expand such names, so a change of these files would go unnoticed.
  if (files.some((file) => /[%$]/.test(file))) return undefined;
  const agentKeys = await keysOfAgent(valuesOf('identityagent')[0]);
  try {
    // The name changes with everything on this machine that decides where ssh logs in, and as whom.
    const identity = JSON.stringify([settings, agentKeys, files.map(versionOf)]);
    const name = createHash('sha256').update(identity).digest('hex').slice(0, 32);
    const login = { socket: `${privateDirectory()}/${name}`, isUsers: false };
    const made = lstatSync(login.socket, { throwIfNoEntry: false });
    if (made && Math.abs(realClock.now() - made.mtimeMs) > longestUseMs) await retire(login);
    return login;
  } catch {
    // Sharing only saves time, so a command does without it.
    return undefined;
  }
}

/** Returns the values for -o with which ssh makes a new login, and offers it to later commands if it can. */
export function optionsToOffer({ socket, isUsers }: SharedLogin): string[] {
  if (!isUsers) return ['ControlMaster=auto', `ControlPath=${socket}`, `ControlPersist=${idleSeconds}`];
  return existsSync(socket) ? ['ControlPath=none'] : [];
}

/** Returns the values for -o with which ssh uses the shared login. If that fails, ssh can't log in by itself, so it never asks for a password. */
export function optionsToJoin({ socket }: SharedLogin): string[] {
  return [`ControlPath="${socket}"`, 'ProxyCommand=false'];
}

/** Keeps later commands from using the login. Commands that use it now can finish. */
export async function retire({ socket, isUsers }: SharedLogin): Promise<void> {
  if (isUsers) return;
  const stop = ['ssh', '-F', '/dev/null', '-S', socket, '-O', 'stop', 'host'];
  const { error } = await outputOf(stop, { timeout: stopTimeoutMs });
  if (error) rmSync(socket, { force: true });
}

/** The home directory or TMPDIR may be another user's under sudo, on a network file system, or too long for the path of a socket. */
function privateDirectory(): string {
  const uid = process.geteuid!();
  const directory = `/tmp/shoal-ssh-${uid}`;
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  accessSync(directory, constants.W_OK);
  const found = lstatSync(directory);
  if (found.isDirectory() && found.uid === uid && (found.mode & 0o777) === 0o700) return directory;
  throw new Error(`other users could reach the sockets in ${directory}`);
}

/** ssh takes the home directory from the user's account, not from HOME. */
function versionOf(file: string): unknown {
  const found = statSync(
    file.replace(/^~(?=\/)/, () => userInfo().homedir),
    { throwIfNoEntry: false },
  );
  return found?.isFile() && [found.dev, found.ino, found.ctimeMs];
}

/** `setting` is the value of IdentityAgent: a path, a variable or `none`. */
async function keysOfAgent(setting = 'SSH_AUTH_SOCK'): Promise<unknown> {
  const socket = /^(\$|SSH_AUTH_SOCK$)/.test(setting) ? process.env[setting.replace('$', '')] : setting;
  if (!socket || socket === 'none') return undefined;
  const { stdout } = await outputOf(['ssh-add', '-l'], { env: { ...process.env, SSH_AUTH_SOCK: socket } });
  return [socket, stdout];
}
