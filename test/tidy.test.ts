/**
 * Tests the rules of ARCHITECTURE.md: which folder may import which, no import cycles, what pure files may not use, where time
 * and random numbers come from, size limits of files and functions, and no unused files.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageVersion } from '../proto/runtime/version.ts';
import { code, files, filesBelow, parts, read, root, type SourceFile, sources } from './source-files.ts';
import { sentenceTests } from './tested-sentences.ts';

/** This folder runs in browsers, and is compiled by the bundler. */
const page = 'cli/dashboard/page/';
const maximumFileLines = 520;
const maximumFunctionLines = 90;

/** Maps each folder of `manager/` to the other folders that it may import. Folders that are not listed connect the components. */
const managerMayImport: Record<string, string[]> = {
  model: [],
  'event-loop': [],
  'node-streams': [],

  migrations: ['model'],
  store: ['model', 'event-loop', 'migrations'],
  raft: ['event-loop'],
  orchestrator: ['model'],
  scheduler: ['model'],
  allocator: ['model'],
  stack: ['model'],
  dispatcher: ['model', 'node-streams'],
  ca: ['model'],
  backup: ['model', 'store', 'ca'],
  logs: ['model', 'node-streams'],
  exec: ['model', 'node-streams'],
  reports: ['model'],
  usage: ['model', 'node-streams'],
  images: ['model'],
  notifications: ['model'],
  certificates: ['model'],
  routes: ['model', 'store', 'node-streams'],
  problems: ['model', 'event-loop'],
  maintenance: ['model', 'ca', 'node-streams'],
  api: ['model', 'store', 'stack', 'ca', 'logs', 'exec', 'routes', 'images'],
};

/** Returns each group of `nodes` that forms a cycle, once. */
function circles(nodes: ReadonlyMap<string, readonly string[]>): string[][] {
  const reached = new Map([...nodes.keys()].map((node) => [node, reachableFrom(nodes, node)]));
  const grouped = new Set<string>();
  return [...nodes.keys()].flatMap((node) => {
    if (grouped.has(node) || !reached.get(node)!.has(node)) return [];
    const group = [...reached.get(node)!].filter((other) => reached.get(other)?.has(node));
    for (const other of group) grouped.add(other);
    return [group.sort()];
  });
}

function reachableFrom(nodes: ReadonlyMap<string, readonly string[]>, start: string): Set<string> {
  const reached = new Set<string>();
  const open = [...(nodes.get(start) ?? [])];
  for (let node = open.pop(); node !== undefined; node = open.pop()) {
    if (reached.has(node)) continue;
    reached.add(node);
    open.push(...(nodes.get(node) ?? []));
  }
  return reached;
}

/** All other files of `cli/` belong to the client, which knows the cluster only through its API. */
const daemonFile = /^cli\/(daemon\/|shoald|shoal-(hold|names|pause|relay)\.ts)/;

function mayImport(from: string, to: string): boolean {
  const [floor, room] = from.split('/');
  const below = (folder: string) => to.startsWith(`${folder}/`);
  switch (floor) {
    case 'proto':
      return below('proto');
    case 'agent':
      return below('agent') || below('proto');
    case 'cli':
      if (daemonFile.test(from)) return ['cli', 'manager', 'agent', 'proto'].some(below);
      // `shoal backup verify` runs a trial restore without a daemon, and loads a manager only for that purpose.
      if (from === 'cli/commands/backup.ts' && to === 'manager/backup-verification.ts') return true;
      // `shoal setup --from-swarm` tries its import before any manager exists.
      if (from === 'cli/commands/setup.ts' && to === 'manager/import-preview.ts') return true;
      return below('proto') || (below('cli') && !daemonFile.test(to));
    case 'manager':
      if (!(room! in managerMayImport)) return below('manager') || below('proto');
      return (
        below('proto') || [room!, ...managerMayImport[room!]!].some((folder) => below(`manager/${folder}`))
      );
    default:
      return true;
  }
}

const pureFiles = [
  /^proto\/(networks|objects|options|problems|routes)\//,
  /^cli\/compose\//,
  /^cli\/setup\/(addresses|context-plan|encryption-plan|facts|firewall|host-faults|socket-plan|upgrade-plan|takeover\/(changes|layout|losses|record|standalone))\.ts$/,
  /^cli\/output\/recommended-commands\.ts$/,
  /^manager\/problems\/(?!problem-list)/,
  /^manager\/reports\/(?!refusal-recorder)/,
  /^manager\/(raft\/core|model|migrations|orchestrator|scheduler|allocator|stack)\//,
  /\/maintenance\/(cleanup-rules|closed-ports|firewall-listings|needed-images|port-paths)\.ts$/,
  /^manager\/api\/access\/(request-rights|authentication|target-check|filtered-store)\.ts$/,
  /\/volumes\/(operations\/(cleanup-plan|move-targets)|backups\/backup-(scheduler|figures)|archive-plan|restore-plan|copy-names|intents|image-nodes)\.ts$/,
  /\/notifications\/(formats|lost-quorum|new-webhook)\.ts$/,
  /^manager\/certificates\/(authority|faults|next-step)\.ts$/,
  /^manager\/routes\/(certificate-records|change-checks|served-state|server-status)\.ts$/,
  /^manager\/api\/validation\/removal-intents\.ts$/,
  /^cli\/commands\/route\/route-notes\.ts$/,
  /^manager\/images\/(disk-reserve|leases)\.ts$/,
  /^proto\/images\/(cluster-images|manifest|references)\.ts$/,
  /^manager\/leader\/(wake-queue|clock-step-detector)\.ts$/,
  /^manager\/dispatcher\/(registration|endpoints\/endpoint-state|messages\/.*)\.ts$/,
  /^agent\/network\/(desired-state|reconcile-plan|dns\/(dns-zone|resolver-settings|direct-queries)|bridge\/ingress-replies|overlay\/(vxlan-links|wireguard))\.ts$/,
  /^agent\/network\/nftables\/(ruleset|member-rules|nft-objects|nft-syntax|conntrack-timeouts|iptables-rules)\.ts$/,
  /^agent\/network\/(proxy\/(proxied-ports|proxy-protocol)|trace\/(task-trace|arrival-trace))\.ts$/,
  /^agent\/(memory\/(growth|kept-memory)|engine\/memory-files)\.ts$/,
  /^agent\/self-tests\/(avoided-tasks|probe-targets|task-probes|verdict)\.ts$/,
  /^agent\/routes\/(route-table|served-state|haproxy-config|haproxy-commands|route-counters|request-log)\.ts$/,
  /\/(plan|bridge-plan|import-plan|plan-summary|message-conversion|container-spec|next-action|start-rules)\.ts$/,
];

function isPure(path: string): boolean {
  return pureFiles.some((pattern) => pattern.test(path));
}

/** Lists functions and methods that are longer than a screen. It finds their ends by indentation, which the formatter keeps regular. */
function longFunctions(file: SourceFile): string[] {
  const lines = file.text.split('\n');
  return lines.flatMap((line, start) => {
    const indent = /^ */.exec(line)![0];
    if (indent.length > 2 || !startsFunction(lines, start, indent)) return [];
    // A method of an object literal ends with a comma.
    const isEnd = (other: string) => other === `${indent}}` || other === `${indent}},`;
    const length = lines.findIndex((other, at) => at > start && isEnd(other)) - start + 1;
    return length > maximumFunctionLines ? [`${file.path}:${start + 1}: ${length} lines`] : [];
  });
}

/** Whether a function's signature begins here: either `name(…) {` on one line, or with its parameters on separate lines. */
function startsFunction(lines: readonly string[], start: number, indent: string): boolean {
  const line = lines[start]!.trim();
  if (!/^[#\w$ *<>,[\]]+\(/.test(line) || /^(if|for|while|switch|return|catch|await)\b/.test(line))
    return false;
  if (line.endsWith('{')) return true;
  if (!line.endsWith('(')) return false;
  const close = lines.slice(start + 1).find((other) => other.startsWith(`${indent})`));
  return close?.endsWith('{') ?? false;
}

/** The files that may parse text: adapters for other programs' output, and the one file that parses messages of older releases. */
const readersOfText = [
  /^agent\/(engine\/(docker\/(docker-(engine|volumes)|runtime-tests)|network-refusals|pull-failures)|images\/images)\.ts$/,
  /^agent\/network\/(bridge\/iptables-chains|nftables\/nft-syntax|plan-executor|trace\/task-trace)\.ts$/,
  /^agent\/(maintenance\/firewall-listings|self-tests\/host-tests|volumes\/(transfer\/tar|backup\/paused-copy))\.ts$/,
  /^cli\/(client\/local-docker|commands\/volume\/local-archive|daemon\/daemon-flags)\.ts$/,
  /^proto\/(api\/http-errors|backup\/restic.*|rpc\/grpc-server)\.ts$/,
  /^manager\/(migrations\/.*|model\/volumes\/last-use)\.ts$/,
];

/** The commands that act on a cluster. Messages say where to run the others, which act on one node. */
const clusterCommand =
  /(audit|compose|config|dashboard|doctor|image|import|network|node|notify|route|secret|service|stack|task|user|volume)\b|swarm (ca|update|join-token|unlock-key)\b|backup (create|fetch|snapshots|upload)/;
/** These files write help texts, or recommend only commands for a host's own client. */
const writersOfPlainCommands =
  /^(deploy\/|cli\/(commands\/examples|daemon\/|dashboard\/local-server)|agent\/identity\/|manager\/(ca|raft)\/|proto\/pki\/)/;

describe('architecture rules', () => {
  it('a recommended command begins with a placeholder of proto/syntax/recommended-commands.ts', () => {
    const plain = new RegExp(`(?<![\\w./-]|sudo )shoal(?: |', ')(?:${clusterCommand.source})`, 'g');
    const wrong = sources
      .filter(({ path }) => !writersOfPlainCommands.test(path))
      .flatMap((file) => [...code(file).matchAll(plain)].map(([command]) => `${file.path}: ${command}`));
    assert.deepEqual(wrong, []);
  });

  it('folders import only from lower layers', () => {
    const wrong = files.flatMap((file) =>
      file.imports.filter((to) => !mayImport(file.path, to)).map((to) => `${file.path} imports ${to}`),
    );
    assert.deepEqual(wrong, []);
  });

  it('there are no import cycles, not even of types', () => {
    assert.deepEqual(circles(new Map(sources.map((file) => [file.path, file.imports]))), []);
  });

  it('sibling folders import each other in one direction only', () => {
    const wrong = new Set<string>();
    const seen = new Set<string>();
    for (const file of sources) {
      for (const to of file.imports) {
        const [own, other] = [file.path.split('/').slice(0, -1), to.split('/').slice(0, -1)];
        const at = own.findIndex((name, index) => name !== other[index]);
        if (at < 0 || at >= other.length) continue;
        const pair = [own, other].map((folder) => folder.slice(0, at + 1).join('/'));
        seen.add(pair.join(' imports '));
        if (seen.has(pair.reverse().join(' imports '))) wrong.add(pair.sort().join(' and '));
      }
    }
    assert.deepEqual([...wrong], []);
  });

  it('comments name only files that exist', () => {
    const names = new Set(files.flatMap(({ path }) => [path, path.split('/').at(-1)!]));
    const wrong = files.flatMap((file) =>
      [...file.text.matchAll(/\/\*[\s\S]*?\*\/|(?:^|\s)\/\/.*$/gm)].flatMap(([comment]) =>
        [...comment.matchAll(/(?<![\w./*-])\w[\w./-]*\.ts\b/g)]
          .filter(([name]) => !names.has(name) && !files.some(({ path }) => path.endsWith(`/${name}`)))
          .map(([name]) => `${file.path}: ${name}`),
      ),
    );
    assert.deepEqual(wrong, []);
  });

  it('every local import names a file that exists', () => {
    const known = new Set(files.map((file) => file.path));
    const wrong = files.flatMap((file) =>
      file.imports
        .filter((to) => to.endsWith('.ts') && !to.startsWith('proto/generated/') && !known.has(to))
        .map((to) => `${file.path} imports ${to}`),
    );
    assert.deepEqual(wrong, []);
  });

  it('pure files use no Node module, await nothing and take the time as an argument', () => {
    const wrong = sources
      .filter((file) => isPure(file.path))
      .flatMap((file) => [
        ...file.packages
          .filter((name) => name.startsWith('node:'))
          // The paths in a compose file follow the rules of the client's system.
          .filter((name) => !(name === 'node:path' && file.path === 'cli/compose/compose.ts'))
          // The migration must accept each address that the API accepts, so both use isIP.
          .filter((name) => !(name === 'node:net' && file.path === 'manager/migrations/old-objects.ts'))
          .map((name) => `${file.path} imports ${name}`),
        ...(/\b(await|async)\b/.test(code(file)) ? [`${file.path} waits`] : []),
      ]);
    assert.deepEqual(wrong, []);
  });

  it('only cli/runtime.ts and the page’s clock use time, timers and randomness', () => {
    const forbidden =
      /\b(Date\.now|Math\.random|performance\.now|process\.hrtime|setTimeout|setInterval|setImmediate|new Date\(\))/;
    const wrong = sources
      .filter((file) => file.path !== 'cli/runtime.ts' && file.path !== `${page}data/clock.ts`)
      .filter((file) => forbidden.test(code(file)))
      .map((file) => `${file.path}: ${forbidden.exec(code(file))?.[0]}`);
    assert.deepEqual(wrong, []);
  });

  it('each property is awaited, because its test would otherwise pass before it has run', () => {
    const wrong = files.filter((file) => /(?<!await )\bfc\.(assert|sample)\(/.test(code(file)));
    assert.deepEqual(
      wrong.map(({ path }) => path),
      [],
    );
  });

  it('a library with side effects is imported only by its adapter', () => {
    const owners: Record<string, RegExp> = {
      dockerode: /^test\//,
      'acme-client': /^manager\/certificates\/acme-adapter\.ts$/,
      '@peculiar/x509': /^proto\/pki\/x509\.ts$/,
      'ipaddr.js': /^proto\/syntax\/ip-address\.ts$/,
      express: /^manager\/api\//,
      pino: /^cli\/daemon\/log\.ts$/,
      'prom-client': /^(manager\/(service-)?metrics|cli\/daemon\/http\/monitoring-server)\.ts$/,
      yaml: /^cli\/compose\//,
    };
    const wrong = sources.flatMap((file) =>
      file.packages
        .filter((name) => name in owners && !owners[name]!.test(file.path))
        .map((name) => `${file.path} imports ${name}`),
    );
    assert.deepEqual(wrong, []);
  });

  it('the API streams and ends responses only through response-stream.ts', () => {
    const ownWay = /\bresponse\.(write\(|(on|once)\('(close|drain)')/;
    const wrong = sources
      .filter((file) => file.path.startsWith('manager/api/') && ownWay.test(code(file)))
      .map((file) => file.path);
    assert.deepEqual(wrong, ['manager/api/http/response-stream.ts']);
  });

  it("there is only one engine client, one parser of IPv6 addresses and one codec for Docker's streams", () => {
    const owners = [
      [
        /\bhttp\.request\(/,
        /^(proto\/engine\/engine-client|manager\/api\/engine\/engine-proxy|cli\/.*)\.ts$/,
      ],
      [/split\('::'\)/, /^proto\/syntax\/ip-address\.ts$/],
      [/(readUInt32BE\(|writeUInt32BE\(.*, )4\)/, /^proto\/engine\/stream-frames\.ts$/],
    ] as const;
    const wrong = sources.filter((file) =>
      owners.some(([use, owner]) => use.test(code(file)) && !owner.test(file.path)),
    );
    assert.deepEqual(
      wrong.map((file) => file.path),
      [],
    );
  });

  it('each of these has a single implementation: back-off, queues, reading the socket table, and formatting of counts, sizes and nodes', () => {
    const owners = [
      [
        /Math\.min\(.*(Ms \* 2\b|\b2 \* (this\.#)?(wait|retry|poll)Ms|\* 2 \*\* )/,
        ['proto/runtime/backoff.ts'],
      ],
      // Other queues use p-limit. shoal-names keeps its own queue, because any change to its code makes an upgrade restart it.
      [/([\w.#]+) = \1\.then\(/, ['agent/network/dns/dns-process.ts']],
      [/'\/proc\/net\/tcp'/, ['cli/client/socket-owner.ts']],
      [/\? '(\w*)' : '\1s'|> 1 \? '(\w*)s' : '\2'/, []],
      [
        /[` ]and \$\{[^}]+\} more[`$]/,
        ['proto/syntax/wording.ts', 'cli/dashboard/page/views/networks-secrets.tsx'],
      ],
      [/'KiB'/, ['proto/syntax/quantity.ts']],
      [/Description\.Hostname \|\| [\w(]/, ['proto/objects/node.ts']],
    ] as const;
    for (const [use, expected] of owners) {
      const users = sources.filter((file) => use.test(code(file))).map((file) => file.path);
      assert.deepEqual(users, expected, String(use));
    }
  });

  it('every file is imported, or is a test or a program', () => {
    const imported = new Set(files.flatMap((file) => file.imports));
    const programs =
      /^(cli\/(shoald?|shoal-(hold|names|pause|relay)|(shoald?|connect)-program|daily\/\w+)\.ts|agent\/.*\/(digest|forward)-program\.ts|test\/.*\.test\.ts|test\/(run|verify|record-corpus|simulate|faults|operator|compare-(compose|networks)|releases|mutants|scenarios|stored-state)\.ts|test\/(quick\/(run|file)|workers\/worker|warm-client\/warm-program)\.ts|test\/bench\/(bench|commands\/slow-link|overload\/overload-program|raft\/store-member-program)\.ts|test\/lab\/(dashboard\/screenshots|images\/limit-program|power\/(row-writer|memory\/visitors)|volumes\/pointer-program)\.ts|deploy\/(bundle|demo|package\/package|reference\/reference)\.ts)$/;
    const usedByProduct = new Set(sources.flatMap((file) => file.imports));
    const dead = files
      .filter((file) => !programs.test(file.path) && file.path !== `${page}page.tsx`)
      .filter((file) =>
        file.path.startsWith('test/') ? !imported.has(file.path) : !usedByProduct.has(file.path),
      )
      .map((file) => file.path);
    assert.deepEqual(dead, []);
  });

  // TypeScript 7.0 miscompiles `{ Name: … }` to `{ _a: … }` inside a class called Name that has private members.
  it('the compiler has not renamed any property', () => {
    const compiled = sources
      .filter(({ path }) => !path.startsWith(page))
      .map(({ path }) => join('dist', path.replace(/\.ts$/, '.js')));
    const wrong = compiled.filter((path) => {
      const text = readFileSync(join(root, path), 'utf8');
      return /^_[a-z] = \w+;$/m.test(text) && /[{,]\s*_[a-z]\b\s*[:,}]/.test(text);
    });
    assert.deepEqual(wrong, []);
  });

  it('only one function writes error responses, so that every response has an error code', () => {
    const wrong = sources
      .filter((file) => file.path.startsWith('manager/api/'))
      .filter((file) => /(json|stringify)\(\{ message\b/.test(code(file)))
      .map((file) => file.path);
    assert.deepEqual(wrong, []);
  });

  it('only the migrations name a release', () => {
    // Higher versions are those of other programs. The neighbours of a match tell a version from an address, such as 10.0.1.0.
    const minor = packageVersion().split('.')[1];
    const release = new RegExp(`(?<![\\d.])0\\.[1-${minor}]\\.\\d+(?!\\.?\\d)`);
    const wrong = parts
      .filter((part) => part !== 'test')
      .flatMap((part) => filesBelow(join(root, part), /\.(tsx?|proto|sh|pl)$/))
      .map(read)
      .filter(({ path, text }) => !/^(manager|agent)\/migrations\//.test(path) && release.test(text));
    assert.deepEqual(
      wrong.map(({ path, text }) => `${path}: ${release.exec(text)![0]}`),
      [],
    );
  });

  it('no code matches on the text of our own messages', () => {
    const faultsOf = sentenceTests(sources.map(code));
    const wrong = sources
      .filter(({ path }) => !readersOfText.some((pattern) => pattern.test(path)))
      .flatMap((file) => faultsOf(code(file)).map((fault) => `${file.path}: ${fault}`));
    assert.deepEqual(wrong, []);
  });

  it('the page never turns text into markup', () => {
    const markup = /innerHTML|outerHTML|insertAdjacentHTML|document\.write|srcdoc/i;
    assert.deepEqual(
      sources.filter((file) => markup.test(code(file))).map((file) => file.path),
      [],
    );
  });

  it('only ReconnectingStream opens the agent’s streams', () => {
    const openers = sources.filter(
      (file) => file.path.startsWith('agent/') && /\.openStream\(/.test(code(file)),
    );
    assert.deepEqual(
      openers.map((file) => file.path),
      ['agent/reconnecting-stream.ts'],
    );
  });

  it('only durable-file.ts writes files, except for files that need not be durable', () => {
    const others = [
      // These modules rename a complete file or directory, and flush the parent directory.
      /\/(certificate-files|left-swarms|data-swap|linked-data)\.ts$/,
      // These modules write only to a tmpfs, /proc, cgroups, an input file for openssl, an empty file or the simulated engine's state.
      /\/(secret-files|stale-containers|process-name|kernel-memory|access\/user|shoald-program)\.ts$/,
      // This module overwrites files that containers have mounted, and keeps the source until it has flushed them.
      /\/written-files\.ts$/,
      // These modules write only to staging directories.
      /\/backup\/(dump|restore)\.ts$/,
    ];
    const wrong = sources
      .filter((file) => /\b(writeFile|rename|fsync)(Sync)?\(|\bcreateWriteStream\(/.test(code(file)))
      .filter(({ path }) => !path.startsWith('deploy/') && !others.some((pattern) => pattern.test(path)))
      .map(({ path }) => path);
    assert.deepEqual(wrong, ['proto/runtime/durable-file.ts']);
  });

  it('no flush runs on the event loop, and flushes take turns in the thread pool', () => {
    const using = (pattern: RegExp) =>
      sources
        .filter((file) => !file.path.startsWith('deploy/') && pattern.test(code(file)))
        .map(({ path }) => path);
    // This module runs in a worker thread.
    assert.deepEqual(using(/\b(fsync|fdatasync|write|writev)Sync\b|\bflush: true\b/), [
      'manager/raft/log/sealed-file-writer.ts',
    ]);
    assert.deepEqual(using(/\bO_D?SYNC\b/), ['manager/raft/log/file-disk.ts']);
    assert.deepEqual(using(/\b(file|handle|to)\.sync\(\)|\.datasync\(|\bf(data)?sync\(/), [
      'proto/runtime/durable-file.ts',
    ]);
  });

  it('the daemon starts children through spawn.ts, which handles a lack of file descriptors', () => {
    const wrong = sources
      .filter(({ path }) => /^(agent|manager|proto|cli\/daemon)\//.test(path))
      .filter((file) => /import \{[^}]*\b(spawn|fork)\b[^}]*\} from 'node:child_process'/.test(code(file)))
      .map(({ path }) => path);
    assert.deepEqual(wrong, ['proto/runtime/spawn.ts']);
  });

  it('only test/corpus.ts looks for test data outside of the repository', () => {
    const wrong = files.filter((file) => /env\.SHOAL_CORPUS|shared(\/|', ')corpus/.test(code(file)));
    assert.deepEqual(
      wrong.map((file) => file.path),
      ['test/corpus.ts', 'test/workers/corpus.test.ts'],
    );
  });

  it('no file or folder is named utils, helpers, common or misc', () => {
    const wrong = files.filter((file) => /(^|\/)(utils?|helpers?|common|misc)(\/|\.ts$)/.test(file.path));
    assert.deepEqual(
      wrong.map((file) => file.path),
      [],
    );
  });

  it(`files stay below ${maximumFileLines} lines`, () => {
    const wrong = files
      .map((file) => ({ path: file.path, lines: file.text.split('\n').length }))
      .filter((file) => file.lines > maximumFileLines);
    assert.deepEqual(wrong, []);
  });

  it('private members use JavaScript’s #name syntax', () => {
    const wrong = files.filter((file) => /^\s+private (?!constructor\b)/m.test(file.text));
    assert.deepEqual(
      wrong.map((file) => file.path),
      [],
    );
  });

  it(`functions stay below ${maximumFunctionLines} lines`, () => {
    assert.deepEqual(sources.flatMap(longFunctions), []);
  });

  it("every folder's main file begins with a doc comment", () => {
    const mains = sources.filter((file) => {
      const parts = file.path.split('/');
      return parts.length >= 2 && parts.at(-1) === `${parts.at(-2)}.ts`;
    });
    const wrong = mains.filter((file) => !file.text.startsWith('/**')).map((file) => file.path);
    assert.deepEqual(wrong, []);
  });
});
