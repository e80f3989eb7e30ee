import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { filesBelow, read, root } from './repository.ts';

function withoutCodeBlocks(markdown: string): string {
  return markdown.replace(/^ *```[\s\S]*?^ *```/gm, '');
}

/** The anchor that GitHub gives a heading. */
function anchor(heading: string): string {
  return heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-');
}

/** Whether the file of `PATH[#ANCHOR]` exists, and has a heading with that anchor. */
function exists(target: string): boolean {
  const [path = '', wanted] = target.split('#');
  if (!existsSync(join(root, path))) return false;
  if (wanted === undefined) return true;
  const headings = withoutCodeBlocks(read(path)).match(/(?<=^#+ ).+/gm) ?? [];
  return headings.some((heading) => anchor(heading) === wanted);
}

function linksOfPage(path: string): string[] {
  const text = withoutCodeBlocks(read(path)).replace(/`[^`\n]*`/g, '');
  return (text.match(/(?<=\]\()[^)\s]+|(?<=^\[[^\]]+\]: )\S+/gm) ?? [])
    .filter((link) => !/^[a-z]+:/.test(link))
    .map((link) => (link.startsWith('#') ? path + link : join(dirname(path), link)));
}

/** Finds the links to the manual in a source file. A link names a section by its anchor, or by its quoted heading before or after the page name. */
function linksOfSource(path: string): string[] {
  const text = read(path);
  const before = [...text.matchAll(/"([A-Z][^"\n]*)" in (?:docs\/)?([a-z/-]+\.md)/g)];
  const after = [...text.matchAll(/(docs\/[\w/-]+\.md), "([^"\n]+)"/g)];
  return [
    ...(text.match(/(?<![\w/])docs\/[\w/-]+\.md(#[\w-]+)?/g) ?? []),
    ...before.map(([, heading, page]) => `docs/${page}#${anchor(heading!)}`),
    ...after.map(([, page, heading]) => `${page}#${anchor(heading!)}`),
  ];
}

describe('the pages for contributors', () => {
  const paths = filesBelow('.');
  const features = paths.filter((path) => /^(agent|cli|manager|proto)\/.*README\.md$/.test(path));

  it('are all listed in ARCHITECTURE.md', () => {
    const listed = linksOfPage('ARCHITECTURE.md').filter((link) => link.endsWith('/README.md'));
    assert.deepEqual([...new Set(listed)].sort(), features.toSorted());
  });

  it('name only source files and folders that exist', () => {
    const isKnown = (name: string) =>
      paths.some((path) =>
        name.endsWith('/') ? `/${path}`.includes(`/${name}`) : `/${path}`.endsWith(`/${name}`),
      );
    const unknown = ['ARCHITECTURE.md', ...features].flatMap((page) =>
      (read(page).match(/(?<=`)\w[\w./-]*(\.(ts|sh|pl)|\/)(?=`)/g) ?? [])
        .filter((name) => !isKnown(name))
        .map((name) => `${page}: ${name}`),
    );
    assert.deepEqual(unknown, []);
  });
});

describe('links to the manual', () => {
  function brokenLinks(files: RegExp, linksOf: (path: string) => string[]): string[] {
    const links = filesBelow('.')
      .filter((path) => files.test(path))
      .flatMap((path) => linksOf(path).map((target) => ({ path, target })));
    assert.ok(links.length > 20, `only ${links.length} links were found`);
    return links.filter(({ target }) => !exists(target)).map(({ path, target }) => `${path}: ${target}`);
  }

  it('in Markdown files point to existing files and headings', () => {
    assert.deepEqual(brokenLinks(/\.md$/, linksOfPage), []);
  });

  it('in the source code point to existing pages and headings', () => {
    assert.deepEqual(brokenLinks(/\.(tsx?|sh|ya?ml|service)$|^\.ci\/[\w-]+$/, linksOfSource), []);
  });
});
