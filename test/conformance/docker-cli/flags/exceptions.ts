/** Lists the intended differences between our client's flags and docker's. The table in manager/api/docker/README.md has the same rows. */

export interface Exception {
  readonly flags: string;
  readonly docker: string;
  readonly shoal: string;
  /** Whether this exception explains a difference. `before` has the flags that created the updated service, and is empty for `create`. */
  readonly explains: (flags: Flags, before: Flags) => boolean;
}

/** Flags in the form `--name=value`. */
type Flags = readonly string[];
type Test = Exception['explains'];

const given =
  (form: RegExp): Test =>
  (flags, before) =>
    [...flags, ...before].some((flag) => form.test(flag));

/** Matches when the update has a flag that matches `form`, and the service was created with a flag that matches `created`. */
const updated =
  (form: RegExp, created = /^/): Test =>
  (flags, before) =>
    before.some((flag) => created.test(flag)) && flags.some((flag) => form.test(flag));

/** Returns the key (target or name) of each value of the matching flags. */
function keysOf(flags: Flags, name: RegExp): string[] {
  return flags.flatMap((flag) => {
    const [, found = '', value = ''] = /^--([\w-]+)=(.*)$/s.exec(flag)!;
    if (!name.test(found)) return [];
    const long = /(?:^|,)"?(?:target|dst|destination|name)=([^,"]*)/i.exec(value)?.[1];
    const source = /(?:^|,)(?:source|src)=([^,]*)/i.exec(value)?.[1];
    return [(long || source || value.replace(/(?<=^\w+)=.*$/s, '')).replace(/(?<=.)\/+$/, '').trim()];
  });
}

const isShared = (some: readonly string[], others: readonly string[]): boolean =>
  some.some((key) => others.includes(key));

/** Matches an update that adds something that the service already has. */
const addedAgain =
  (...names: readonly string[]): Test =>
  (flags, before) =>
    names.some((name) =>
      isShared(keysOf(flags, new RegExp(`^${name}-add$`)), keysOf(before, new RegExp(`^${name}$`))),
    );

/** Matches an update that adds and removes the same item. */
const addedAndRemoved =
  (...names: readonly string[]): Test =>
  (flags) =>
    names.some((name) =>
      isShared(keysOf(flags, new RegExp(`^${name}-add$`)), keysOf(flags, new RegExp(`^${name}-rm$`))),
    );

/** Matches a line in which `read` finds the same entry twice. */
const givenTwice =
  (read: (line: Flags) => readonly string[]): Test =>
  (flags, before) =>
    [flags, before].map(read).some((entries) => new Set(entries).size < entries.length);

/** Returns the flags that add a secret or config, with one spelling for the same source. */
const fileFlags = (line: Flags): string[] =>
  line
    .filter((flag) => /^--(?:secret|config)(?:-add)?=/.test(flag))
    .map((flag) => flag.replace(/=(?:source|src)=/, '=').replace(/,target=$/, ''));

/** Matches the repeatable flags of create and update. */
const lists =
  /^(?:cap-(?:add|drop)|log-opt|.*-(?:add|rm)|label|container-label|env|env-file|mount|publish|network|secret|config|host|dns.*|group|sysctl|ulimit|constraint|placement-pref|generic-resource)$/;

export const exceptions: readonly Exception[] = [
  {
    flags: 'a flag with one value that is given several times',
    docker: 'each value is checked, the last one counts',
    shoal: 'the last one is read',
    explains: (flags) => {
      const names = flags.map((flag) => /^--([\w-]+)/.exec(flag)![1]!).filter((name) => !lists.test(name));
      return new Set(names).size < names.length;
    },
  },
  {
    flags: 'numbers with a leading zero, such as `--replicas 010`',
    docker: 'octal: 8',
    shoal: 'as written: 10',
    explains: given(/=0\d+$/),
  },
  {
    flags: '`--secret` and `--config` with a mode that has no leading zero, such as `mode=440`',
    docker: 'decimal, which is 0670',
    shoal: 'octal: 0440; a number that is not octal is refused',
    explains: given(/^--(?:secret|config)(?:-add)?=.*mode=(?!0o?[0-7])/),
  },
  {
    flags: '`--entrypoint` and `--args` with a `#`, or a backslash in double quotes',
    docker: 'a comment; the backslash is removed',
    shoal: 'kept, as in a word of a POSIX shell',
    explains: given(/^--(?:entrypoint|args)=.*(?:#|\\n)/),
  },
  {
    flags:
      'labels with spaces in their names; sizes such as `64mi`; spaces around numbers, and around the fields of lists',
    docker: 'refused',
    shoal: 'accepted',
    explains: given(
      /^--(?:container-)?label(?:-add)?=[^=]*\S\s|=\d+mi$|=\d+ $|^--(?:mount|publish)(?:-add)?=.*,(?: |$)/,
    ),
  },
  {
    flags: '`--log-opt` without `--log-driver`',
    docker: 'ignored',
    shoal: 'applies to the present driver, or the engine’s default',
    explains: (flags, before) =>
      [flags, before].some(
        (line) =>
          keysOf(line, /^log-opt$/).length > 0 && keysOf(line, /^log-driver$/).every((name) => name === ''),
      ),
  },
  {
    flags: '`--mount` with a source for a tmpfs, or an unknown consistency',
    docker: 'accepted; the engine refuses the containers',
    shoal: 'refused',
    explains: given(/^--mount(?:-add)?=.*(?:tmpfs,source=|consistency=none)/),
  },
  {
    flags: '`--network name=…` with capitals',
    docker: 'small letters, also in the network’s name',
    shoal: 'unchanged',
    explains: given(/^--network(?:-add)?=.*[A-Z]\w*=[A-Z]/),
  },
  {
    flags: '`service update --generic-resource-rm` of one that the service doesn’t have',
    docker: 'refused',
    shoal: 'reported, as for every other list',
    explains: updated(/^--generic-resource-rm=/),
  },
  {
    flags: '`service update --health-start-interval` without another `--health-…` flag',
    docker: 'ignored',
    shoal: 'applied',
    explains: updated(/^--health-start-interval=/),
  },
  {
    flags: '`service update --max-concurrent`, and `--replicas` of a job',
    docker: 'ignored; `--replicas` is refused',
    shoal: 'applied; `--max-concurrent` is refused for services that are no jobs',
    explains: (flags, before) =>
      updated(/^--max-concurrent=/)(flags, before) ||
      updated(/^--replicas=/, /^--mode=.*-job/)(flags, before),
  },
  {
    flags: '`service update --rollback-…` of a job',
    docker: 'accepted, without an effect',
    shoal: 'refused, as by `service create`',
    explains: updated(/^--rollback-/, /^--mode=.*-job/),
  },
  {
    flags: '`service update --cap-drop` of a capability that was added, and the reverse',
    docker: 'only takes it from the other list',
    shoal: 'drops or adds it',
    explains: updated(/^--cap-/, /^--cap-/),
  },
  {
    flags:
      '`service update --secret-add`, `--config-add`, `--network-add` and `--mount-add` of what the service has',
    docker: 'refused, but for the same target of a mount',
    shoal: 'replaces it',
    explains: addedAgain('secret', 'config', 'network', 'mount'),
  },
  {
    flags:
      '`service update` that adds and removes the same port, constraint, mount, group, resource or DNS setting',
    docker: 'removed',
    shoal: 'replaced: removed, then added',
    explains: (flags, before) =>
      addedAndRemoved(
        'constraint',
        'mount',
        'group',
        'generic-resource',
        'dns',
        'dns-option',
        'dns-search',
      )(flags, before) ||
      (updated(/^--publish-add=/, /^--publish=/)(flags, before) &&
        updated(/^--publish-rm=/, /^--publish=/)(flags, before)),
  },
  {
    flags: '`service update` with another spelling of what the service has, such as `--mount-rm /data/`',
    docker: 'not found',
    shoal: 'found',
    explains: updated(
      /^--(?:dns-search-rm=.*\.|dns-rm=.* |mount-(?:rm|add)=.*\/|constraint-(?:rm|add)=.* == .*|host-rm=.*=.*)$/,
    ),
  },
  {
    flags: '`service update --publish-rm 80`',
    docker: 'ports in ingress mode',
    shoal: 'ports in host mode, too',
    explains: updated(/^--publish-rm=\d+(?:\/\w+)?$/, /^--publish=mode=host/),
  },
  {
    flags: '`--publish` with a host address, such as `127.0.0.1:8080:80`',
    docker: 'refused',
    shoal: 'published only on that address',
    explains: given(/^--publish(?:-add|-rm)?=[\d.]+:\d*:/),
  },
  {
    flags: '`--network` or `--generic-resource` twice for the same one',
    docker: 'refused; `service create` attaches to a network twice',
    shoal: 'the last one counts',
    explains: givenTwice((line) => keysOf(line, /^(?:network|generic-resource)(?:-add)?$/)),
  },
  {
    flags: 'the same `--secret` or `--config` twice',
    docker: 'refused',
    shoal: 'counts once',
    explains: givenTwice(fileFlags),
  },
  {
    flags: '`--placement-pref spread=` without a label',
    docker: 'accepted, without an effect',
    shoal: 'refused',
    explains: given(/^--placement-pref(?:-add|-rm)?=spread=$/),
  },
  {
    flags: '`service update --endpoint-mode` with capitals',
    docker: 'sent unchanged, which the daemon refuses',
    shoal: 'accepted, as by `service create`',
    explains: updated(/^--endpoint-mode=[A-Z]/),
  },
];
