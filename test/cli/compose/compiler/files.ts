/** Helpers that compile compose files in tests. */

import { type ComposeInput, compileCompose } from '../../../../cli/compose/compose.ts';
import type { CompiledStack } from '../../../../proto/api/stacks.ts';
import { plain } from '../../../plain.ts';

/** The labels of all objects of stack `app`. */
export const stackLabels = { 'com.docker.stack.namespace': 'app' };

/** Compiles `content` (or several files, merged) as stack `app`, from /home/me/app/compose.yml. */
export function compile(
  content: string | readonly string[],
  files: Record<string, string> = {},
  environment: ComposeInput['environment'] = {},
): CompiledStack {
  const contents = typeof content === 'string' ? [content] : content;
  return compileCompose(
    {
      files: contents.map((text, index) => ({
        path: `/home/me/app/${index === 0 ? 'compose' : `over${index}`}.yml`,
        content: text,
      })),
      environment,
      readFile: (path) => files[path],
    },
    'app',
  );
}

/** Returns a compose file with one service, `web`, that consists of these lines. */
export function web(...lines: string[]): string {
  return ['services:', '  web:', '    image: nginx', ...lines.map((line) => `    ${line}`)].join('\n');
}

/** The messages of the error that `run` throws, one per line, without the directory. */
export function complaints(run: () => unknown): string[] {
  try {
    run();
  } catch (error) {
    return plain((error as Error).message)
      .replaceAll('/home/me/app/', '')
      .split('\n');
  }
  return [];
}
