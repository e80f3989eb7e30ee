/** Finds the hosts that a command is meant for. In: flags, variables and saved settings. Out: the hosts, and a client for each of them. */
import { homedir } from 'node:os';
import { join } from 'node:path';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { realClock } from '../runtime.ts';
import { UsageError } from '../usage-error.ts';
import { ApiClient } from './api-client.ts';
import { type ClusterContext, currentContext, findContext, requireContext } from './contexts.ts';
import { type Host, parseHost } from './hosts.ts';
import { chooseHost } from './saved-connection.ts';

export interface Target {
  /** Values as for -H. There are several only with a context. */
  readonly hosts: readonly string[];
  readonly context?: ClusterContext | undefined;
  /** The line that errors end with, if the user did not name the host. */
  readonly origin: string;
}

/** Flags come before variables, and those before the saved settings and the local socket. A host that is named with a context must belong to it. */
export function chooseTarget(flags: { host?: string; context?: string }): Target {
  const { SHOAL_HOST, SHOAL_CONTEXT } = process.env;
  const hasFlag = flags.host !== undefined || flags.context !== undefined;
  const named = hasFlag ? flags : { host: SHOAL_HOST || undefined, context: SHOAL_CONTEXT || undefined };
  if (named.context !== undefined) return targetOf(requireContext(named.context), named.host);
  const { text, origin } = chooseHost(named.host);
  const current = origin ? currentContext() : undefined;
  if (named.host === undefined) refuseDockerContext(current);
  return current ? targetOf(current) : { hosts: [text], origin };
}

/** The variable also selects the engine for builds, so it is not followed. But a user who sets it to a cluster means that cluster. */
function refuseDockerContext(current: ClusterContext | undefined): void {
  const meant = process.env.DOCKER_CONTEXT ? findContext(process.env.DOCKER_CONTEXT) : undefined;
  if (meant && meant.clusterId !== current?.clusterId)
    throw new ShoalError(
      'failed-precondition',
      `DOCKER_CONTEXT names cluster ${meant.name}, but only the docker CLI follows it: select a cluster with --context or SHOAL_CONTEXT`,
    );
}

function targetOf(context: ClusterContext, host?: string): Target {
  const form = context.certPath ? 'tcp://HOST:PORT' : 'ssh://USER@HOST';
  const origin = `\nIf the cluster has other managers, list them all with "shoal context create ${context.name} ${form}…".`;
  return host === undefined
    ? { hosts: context.managers, context, origin }
    : { hosts: [host], context, origin: '' };
}

export function defaultCertPath(): string {
  return process.env.SHOAL_CERT_PATH ?? join(homedir(), '.shoal');
}

export function hostOf(url: string, certPath = defaultCertPath(), origin = ''): Host {
  const host = parseHost(url, certPath);
  if (host) return host;
  throw new UsageError(
    `"${url}" is not a host: write unix:///PATH, ssh://USER@HOST or tcp://HOST:PORT${origin}`,
  );
}

/** Returns a client for one daemon, which connects as all commands do. */
export function clientFor(url: string, certPath?: string, origin = ''): ApiClient {
  const notice = { clock: realClock, print: (line: string) => void process.stderr.write(`${line}\n`) };
  return new ApiClient(hostOf(url, certPath, origin), undefined, notice, {
    checksRelease: true,
    origin,
    keepsPlaceholders: true,
  });
}
