/** The only module that runs git. In: a project's directory. Out: what git knows of that checkout, which is nothing without git or a repository. */
import { spawnSync } from 'node:child_process';
import type { DeployOrigin, Repository } from '../../proto/objects/stack.ts';

/** Longer subjects and branches are cut, so that they fit into a table and never stop a deploy. */
const longestText = 200;

export interface Checkout {
  readonly origin: DeployOrigin;
  readonly repository: Repository | undefined;
}

export function readCheckout(directory: string): Checkout {
  const git = (...words: string[]) => {
    const { status, stdout } = spawnSync('git', ['--no-optional-locks', '-C', directory, ...words], {
      encoding: 'utf8',
      maxBuffer: Infinity,
    });
    return status === 0 ? stdout : '';
  };
  const status = git('status', '--porcelain=v2', '--branch', '--untracked-files=no');
  if (status === '') return { origin: {}, repository: undefined };
  const Commit = /^# branch\.oid (\w+)$/m.exec(status)?.[1];
  const origin = {
    Commit,
    Branch: /^# branch\.head (?!\(detached\))(.+)$/m.exec(status)?.[1]?.slice(0, longestText),
    Subject: git('log', '-1', '--no-show-signature', '--format=%s').trim().slice(0, longestText),
    IsDirty: /^[^#\n]/m.test(status) || undefined,
  };
  const urls = git('remote', '-v').match(/(?<=\t)\S+(?= \(fetch\))/g) ?? [];
  const Remotes = [...new Set(urls.flatMap((url) => remoteName(url) ?? []))];
  const Path = git('rev-parse', '--show-prefix').trim().replace(/\/$/, '');
  return { origin: Commit ? origin : {}, repository: Remotes.length > 0 ? { Remotes, Path } : undefined };
}

/**
 * Returns a remote as `HOST/PATH`, which is the same for ssh and https, and has no user or token. Returns undefined for a local path, because
 * that names no repository on other machines.
 */
export function remoteName(url: string): string | undefined {
  const [, host, path = ''] =
    /^(?:https?|ssh|git|git\+ssh):\/\/(?:.*@)?([\w.-]+)(?::\d*)?\/([^?#]*)/i.exec(url) ??
    /^(?:[^/]*@)?([\w.-]{2,}):(?!\/\/|:)([^?#]*)/.exec(url) ??
    [];
  if (host === undefined) return undefined;
  // Azure and Bitbucket have these parts in only one of the two forms.
  const parts = path.split('/').filter((part) => !['', 'v3', '_git', 'scm'].includes(part));
  return [host.replace(/^(alt)?ssh\./, ''), ...parts]
    .join('/')
    .replace(/\.git$/, '')
    .toLowerCase();
}
