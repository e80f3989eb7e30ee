/** Checks that every test named in test/conformance/swarmkit.md and test/conformance/services.md exists. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = join(dirname(fileURLToPath(import.meta.url)), '..', '..');
const table = join(root, 'test', 'conformance', 'swarmkit.md');

interface Row {
  readonly name: string;
  readonly file: string;
  /** A test's title if `file` is set; otherwise the reason why there is no test. */
  readonly text: string;
}

function rows(): Map<string, Row[]> {
  const sections = new Map<string, Row[]>();
  let section = '';
  for (const line of readFileSync(table, 'utf8').split('\n')) {
    const heading = /^## ([^:]+)/.exec(line);
    if (heading) section = heading[1]!;
    const row = /^\| (Test\w+) +\| (?:`([^`]+)`)? *\| (.*\S) +\|$/.exec(line);
    if (!row) continue;
    const [, name = '', file = '', text = ''] = row;
    sections.set(section, [...(sections.get(section) ?? []), { name, file, text }]);
  }
  return sections;
}

/** Whether `source` has a test with this title, in any kind of quotes. */
function isTitleIn(source: string, title: string): boolean {
  const written = [title, title.replaceAll("'", "\\'")];
  return written.some((text) =>
    ["'", '"', '`'].some((quote) => source.includes(`it(${quote}${text}${quote}`)),
  );
}

describe("checklist of SwarmKit's tests", () => {
  it('has a row for every test', () => {
    const counts = Object.fromEntries([...rows()].map(([section, list]) => [section, list.length]));
    assert.deepEqual(counts, { Scheduler: 35, Orchestrators: 59, 'Control API': 97, Dispatcher: 31 });
  });

  it('names only tests that exist', () => {
    const missing = [...rows().values()].flat().flatMap(({ name, file, text }) => {
      if (file === '') return text.length > 10 ? [] : [`${name}: no reason`];
      const title = /^`+ ?(.*?) ?`+$/.exec(text)?.[1] ?? '';
      if (!existsSync(join(root, file))) return [`${name}: there is no ${file}`];
      return isTitleIn(readFileSync(join(root, file), 'utf8'), title)
        ? []
        : [`${name}: ${file} has no "${title}"`];
    });
    assert.deepEqual(missing, []);
  });
});

/** A behaviour of services, and the tests that cover it. */
interface Behaviour {
  readonly name: string;
  readonly tests: { readonly file: string; readonly titles: string[] }[];
}

/** A page names a test file without its ending, and a suite that shares a cluster with `.ts`. */
function pathOf(name: string): string {
  return join('test', name.endsWith('.ts') ? name : `${name}.test.ts`);
}

/** Reads a page of headings, with a list of files below each heading and a list of titles below each file. */
function behaviours(page: string): Behaviour[] {
  const found: Behaviour[] = [];
  for (const line of page.split('\n')) {
    const [, name] = /^### (.+)$/.exec(line) ?? [];
    const [, file] = /^- `([^`]+)`$/.exec(line) ?? [];
    const [, title] = /^ {2}- (.+)$/.exec(line) ?? [];
    if (name) found.push({ name, tests: [] });
    if (file) found.at(-1)!.tests.push({ file: pathOf(file), titles: [] });
    if (title) found.at(-1)!.tests.at(-1)!.titles.push(title);
  }
  return found;
}

describe('checklist of services', () => {
  const listed = behaviours(readFileSync(join(root, 'test/conformance/services.md'), 'utf8'));

  it('names existing tests for each behaviour', () => {
    assert.equal(listed.length, 21 + 10);
    const faults = listed.flatMap(({ name, tests }) => {
      if (tests.length === 0) return [`${name}: no test is named`];
      return tests.flatMap(({ file, titles }) => {
        if (!existsSync(join(root, file))) return [`${name}: there is no ${file}`];
        const source = readFileSync(join(root, file), 'utf8');
        return titles
          .filter((title) => !isTitleIn(source, title))
          .map((title) => `${name}: ${file} has no "${title}"`);
      });
    });
    assert.deepEqual(faults, []);
  });
});
