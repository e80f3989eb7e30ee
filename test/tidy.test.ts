/**
 * The rules of ARCHITECTURE.md as tests: which folder may import which, that there are no circles, what pure files may not
 * use, where time and random numbers come from, that folders, files and functions stay readable, and that no file is dead.
 */
import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join, normalize, relative } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = findRoot(dirname(fileURLToPath(import.meta.url)));
const parts = ['proto', 'manager', 'agent', 'cli', 'test', 'deploy'];
/** Runs in browsers, and is compiled by the bundler. */
const page = 'cli/dashboard/page/';
const maximumFolderFiles = 15;
const maximumFileLines = 520;
const maximumFunctionLines = 90;

function findRoot(start: string): string {
  return existsSync(join(start, 'package.json')) ? start : findRoot(dirname(start));
}

function filesBelow(folder: string): string[] {
  if (!existsSync(folder)) return [];
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (entry.isDirectory()) return entry.name === 'generated' ? [] : filesBelow(path);
    return /\.tsx?$/.test(entry.name) ? [path] : [];
  });
}

interface SourceFile {
  /** From the root, e.g. manager/raft/log/wal.ts. */
  path: string;
  text: string;
  /** Local imports, from the root. */
  imports: string[];
  /** Package and node: imports. */
  packages: string[];
}

function read(path: string): SourceFile {
  const text = readFileSync(path, 'utf8');
  const specifiers = [...text.matchAll(/(?:from|import)\s*\(?\s*'([^']+)'/g)].map((match) => match[1]!);
  return {
    path: relative(root, path),
    text,
    imports: specifiers
      .filter((name) => name.startsWith('.'))
      .map((name) => relative(root, normalize(join(dirname(path), name)))),
    packages: specifiers.filter((name) => !name.startsWith('.')),
  };
}

const files = parts.flatMap((part) => filesBelow(join(root, part))).map(read);
const sources = files.filter((file) => !file.path.startsWith('test/'));

/** The text without comments, strings kept. */
function code(file: SourceFile): string {
  return file.text.replace(/\/\*[\s\S]*?\*\//g, '').replace(/(^|\s)\/\/.*$/gm, '$1');
}

/** Folders of `manager/` that know of each other only what stands here; those that are not named put the others together. */
const managerMayImport: Record<string, string[]> = {
  model: [],
  'event-loop': [],

  store: ['model', 'event-loop'],
  raft: ['event-loop'],
  orchestrator: ['model'],
  scheduler: ['model'],
  allocator: ['model'],
  stack: ['model'],
  dispatcher: ['model'],
  ca: ['model'],
  backup: ['model', 'store', 'ca'],
  logs: ['model'],
  exec: ['model'],
  usage: ['model'],
  images: ['model'],
  notifications: ['model'],
  certificates: ['model'],
  routes: ['model', 'store'],
  problems: ['model', 'event-loop'],
  maintenance: ['model', 'ca'],
  api: ['model', 'store', 'stack', 'ca', 'logs', 'exec', 'routes'],
};

/** The names of `nodes` that lead back to themselves, each group once. */
function circles(nodes: ReadonlyMap<string, readonly string[]>): string[][] {
  const reached = new Map([...nodes.keys()].map((node) => [node, reachableFrom(nodes, node)]));
  const grouped = new Set<string>();
  return [...nodes.keys()].flatMap((node) => {
    if (grouped.has(node) || !reached.get(node)!.has(node)) return [];
    const group = [...reached.get(node)!].filter((other) => reached.get(other)!.has(node));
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
const daemonFile = /^cli\/(daemon\/|shoald|shoal-(names|pause|relay)\.ts)/;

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
      // `shoal backup verify` rehearses a restore without a daemon, and loads a manager for that alone.
      if (from === 'cli/commands/backup.ts' && to === 'manager/backup-verification.ts') return true;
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
  /^proto\/(compose|networks|objects|options|problems|routes)\//,
  /^manager\/problems\/(?!problem-list)/,
  /\/maintenance\/(cleanup-rules|closed-ports|route-ports|firewall-listings|needed-images|network-probe-plan|port-paths)\.ts$/,
  /^manager\/(raft\/core|model|orchestrator|scheduler|allocator|stack)\//,
  /^manager\/api\/access\/(route-rights|authentication|target-check|filtered-store)\.ts$/,
  /\/volumes\/(operations\/(cleanup-plan|move-targets)|backups\/backup-(scheduler|figures)|archive-plan|restore-plan|copy-names|intents|compose\/image-nodes)\.ts$/,
  /\/notifications\/(formats|lost-quorum|new-webhook)\.ts$/,
  /^manager\/certificates\/(authority|faults|next-step)\.ts$/,
  /^manager\/routes\/(certificate-records|change-checks|served-state|server-status)\.ts$/,
  /^manager\/api\/validation\/removal-intents\.ts$/,
  /^cli\/commands\/route\/route-notes\.ts$/,
  /^manager\/images\/(disk-reserve|leases)\.ts$/,
  /^proto\/images\/(cluster-images|manifest|references)\.ts$/,
  /^manager\/leader\/(wake-queue|clock-step-detector|upgrade-step)\.ts$/,
  /^manager\/dispatcher\/(registration|endpoints\/endpoint-state|messages\/.*)\.ts$/,
  /^agent\/network\/(desired-state|reconcile-plan|dns\/(dns-zone|resolver-settings|direct-queries)|bridge\/udp-replies|overlay\/(vxlan-links|wireguard))\.ts$/,
  /^agent\/network\/nftables\/(ruleset|nft-objects|nft-syntax|conntrack-timeouts|iptables-rules)\.ts$/,
  /^agent\/network\/(proxy\/(proxied-ports|proxy-protocol)|trace\/(task-trace|arrival-trace))\.ts$/,
  /^agent\/routes\/(route-table|served-state|haproxy-config|haproxy-commands|route-counters)\.ts$/,
  /\/(plan|bridge-plan|import-plan|plan-summary|message-conversion|container-spec|next-action|start-rules)\.ts$/,
];

function isPure(path: string): boolean {
  return pureFiles.some((pattern) => pattern.test(path));
}

/** Functions and methods that are longer than a screen, by their indentation: the formatter keeps it regular. */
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

/** Whether a function's head begins here: `name(…) {` on one line, or its parameters on lines of their own. */
function startsFunction(lines: readonly string[], start: number, indent: string): boolean {
  const line = lines[start]!.trim();
  if (!/^[#\w$ *<>,[\]]+\(/.test(line) || /^(if|for|while|switch|return|catch|await)\b/.test(line))
    return false;
  if (line.endsWith('{')) return true;
  if (!line.endsWith('(')) return false;
  const close = lines.slice(start + 1).find((other) => other.startsWith(`${indent})`));
  return close?.endsWith('{') ?? false;
}

describe('tidy', () => {
  it('imports go down the house only', () => {
    const wrong = files.flatMap((file) =>
      file.imports.filter((to) => !mayImport(file.path, to)).map((to) => `${file.path} imports ${to}`),
    );
    assert.deepEqual(wrong, []);
  });

  it('no files import each other in a circle, by types neither', () => {
    assert.deepEqual(circles(new Map(sources.map((file) => [file.path, file.imports]))), []);
  });

  it('folders beside each other import one way only', () => {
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

  it(`a folder has at most ${maximumFolderFiles} files, but for those of etcd's raft`, () => {
    const counts = new Map<string, number>();
    for (const { path } of files) counts.set(dirname(path), (counts.get(dirname(path)) ?? 0) + 1);
    const wrong = [...counts].filter(
      ([folder, count]) => count > maximumFolderFiles && !folder.endsWith('raft/core'),
    );
    assert.deepEqual(wrong, []);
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

  it('pure files touch no node module, wait for nothing and take time as an argument', () => {
    const wrong = sources
      .filter((file) => isPure(file.path))
      .flatMap((file) => [
        ...file.packages
          .filter((name) => name.startsWith('node:'))
          // The paths in a compose file follow the rules of the client's system.
          .filter((name) => !(name === 'node:path' && file.path === 'proto/compose/compose.ts'))
          .map((name) => `${file.path} imports ${name}`),
        ...(/\b(await|async)\b/.test(code(file)) ? [`${file.path} waits`] : []),
      ]);
    assert.deepEqual(wrong, []);
  });

  it('time, timers and chance stand in cli/runtime.ts only, and in the clock of the page', () => {
    const forbidden =
      /\b(Date\.now|Math\.random|performance\.now|process\.hrtime|setTimeout|setInterval|setImmediate|new Date\(\))/;
    const wrong = sources
      .filter((file) => file.path !== 'cli/runtime.ts' && file.path !== `${page}data/clock.ts`)
      .filter((file) => forbidden.test(code(file)))
      .map((file) => `${file.path}: ${forbidden.exec(code(file))?.[0]}`);
    assert.deepEqual(wrong, []);
  });

  it('adapters own their effects', () => {
    const owners: Record<string, RegExp> = {
      dockerode: /^test\//,
      'acme-client': /^manager\/certificates\/acme-adapter\.ts$/,
      '@peculiar/x509': /^proto\/pki\/x509\.ts$/,
      'ipaddr.js': /^proto\/syntax\/ip-address\.ts$/,
      express: /^manager\/api\//,
      pino: /^cli\/daemon\/log\.ts$/,
      'prom-client': /^(manager\/(service-)?metrics|cli\/daemon\/http\/monitoring-server)\.ts$/,
      yaml: /^proto\/compose\//,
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

  it("has one engine client, one parser of IPv6 addresses and one codec for Docker's streams", () => {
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

  it('no file is dead: each is imported, a test, or a program', () => {
    const imported = new Set(files.flatMap((file) => file.imports));
    const programs =
      /^(cli\/(shoald?|shoal-(names|pause|relay))\.ts|agent\/.*\/digest-program\.ts|test\/.*\.test\.ts|test\/(run|simulate|faults|operator|mutants|scenarios)\.ts|test\/workers\/worker\.ts|test\/bench\/(bench|overload\/overload-program|raft\/store-member-program)\.ts|test\/lab\/cli\.ts|deploy\/(bundle|demo|package\/package)\.ts)$/;
    const usedByProduct = new Set(sources.flatMap((file) => file.imports));
    const dead = files
      .filter((file) => !programs.test(file.path) && file.path !== `${page}page.tsx`)
      .filter((file) =>
        file.path.startsWith('test/') ? !imported.has(file.path) : !usedByProduct.has(file.path),
      )
      .map((file) => file.path);
    assert.deepEqual(dead, []);
  });

  // TypeScript 7.0 writes `{ Name: … }` inside a class of that name, when it has private members, as `{ _a: … }`.
  it('no property has lost its name by compilation', () => {
    const compiled = sources
      .filter(({ path }) => !path.startsWith(page))
      .map(({ path }) => join('dist', path.replace(/\.ts$/, '.js')));
    const wrong = compiled.filter((path) => {
      const text = readFileSync(join(root, path), 'utf8');
      return /^_[a-z] = \w+;$/m.test(text) && /[{,]\s*_[a-z]\b\s*[:,}]/.test(text);
    });
    assert.deepEqual(wrong, []);
  });

  it('only one function writes error responses, so that each has its code', () => {
    const wrong = sources
      .filter((file) => file.path.startsWith('manager/api/'))
      .filter((file) => /(json|stringify)\(\{ message\b/.test(code(file)))
      .map((file) => file.path);
    assert.deepEqual(wrong, []);
  });

  it('the page never turns text into markup', () => {
    const markup = /innerHTML|outerHTML|insertAdjacentHTML|document\.write|srcdoc/i;
    assert.deepEqual(
      sources.filter((file) => markup.test(code(file))).map((file) => file.path),
      [],
    );
  });

  it('only the reconnecting stream opens streams of the agent', () => {
    const openers = sources.filter(
      (file) => file.path.startsWith('agent/') && /\.openStream\(/.test(code(file)),
    );
    assert.deepEqual(
      openers.map((file) => file.path),
      ['agent/reconnecting-stream.ts'],
    );
  });

  it('files are written by durable-file.ts, but for those that need not last', () => {
    const others = [
      // They rename a file or a directory that is complete, and flush the directory.
      /\/(certificate-files|left-swarms|data-swap)\.ts$/,
      // They write to a tmpfs, to /proc, an input of openssl, an empty file and the state of the simulated engine.
      /\/(secret-files|stale-containers|process-name|credential-files|access\/user|shoald-program)\.ts$/,
      // They fill staging directories.
      /\/backup\/(dump|restore)\.ts$/,
    ];
    const wrong = sources
      .filter((file) => /\b(writeFile|rename|fsync)(Sync)?\(|\bcreateWriteStream\(/.test(code(file)))
      .filter(({ path }) => !path.startsWith('deploy/') && !others.some((pattern) => pattern.test(path)))
      .map(({ path }) => path);
    assert.deepEqual(wrong, ['proto/runtime/durable-file.ts']);
  });

  it('only test/corpus.ts looks for test data outside of the repository', () => {
    const wrong = files.filter((file) => /env\.SHOAL_CORPUS|shared(\/|', ')corpus/.test(code(file)));
    assert.deepEqual(
      wrong.map((file) => file.path),
      ['test/corpus.ts', 'test/workers/corpus.test.ts'],
    );
  });

  it('names no junk drawer', () => {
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

  it('private members are those of the language: #name', () => {
    const wrong = files.filter((file) => /^\s+private (?!constructor\b)/m.test(file.text));
    assert.deepEqual(
      wrong.map((file) => file.path),
      [],
    );
  });

  it(`functions stay below ${maximumFunctionLines} lines`, () => {
    assert.deepEqual(sources.flatMap(longFunctions), []);
  });

  it("every folder's main file opens with its contract", () => {
    const mains = sources.filter((file) => {
      const parts = file.path.split('/');
      return parts.length >= 2 && parts.at(-1) === `${parts.at(-2)}.ts`;
    });
    const wrong = mains.filter((file) => !file.text.startsWith('/**')).map((file) => file.path);
    assert.deepEqual(wrong, []);
  });
});
