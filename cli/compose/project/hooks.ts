/** Translates a service's `post_start` and `pre_stop` to a label (proto/options/hooks.ts). */
import { type Hook, hookKinds } from '../../../proto/options/hooks.ts';
import { optionLabel } from '../../../proto/options/service-options.ts';
import { present } from '../scope.ts';
import type { Path } from '../yaml/yaml-tree.ts';
import type { ProjectHook, ProjectService, Section } from './project.ts';
import type { Translation } from './translation.ts';

export function hooksLabel(translation: Translation, name: string, service: ProjectService): Section {
  const lists = hookKinds.flatMap((kind) => {
    const hooks = service[kind]?.map((hook, at) => hookOf(translation, ['services', name, kind, at], hook));
    return hooks?.length ? [[kind, hooks]] : [];
  });
  return lists.length > 0 ? { [optionLabel('hooks')]: JSON.stringify(Object.fromEntries(lists)) } : {};
}

function hookOf(translation: Translation, path: Path, hook: ProjectHook): Hook {
  const { command, environment, user, working_dir, privileged, ...rest } = hook;
  if (!command?.length)
    translation.refuse([...path, 'command'], 'is empty: give a command, or remove the hook');
  for (const key of Object.keys(rest).filter((key) => !key.startsWith('x-')))
    translation.refuse([...path, key], 'is not supported for this hook: remove it');
  return present<Hook>({
    command: command ?? [],
    environment:
      environment &&
      Object.entries(environment).map(([key, value]) => (value === null ? key : `${key}=${value}`)),
    user,
    working_dir,
    privileged,
  });
}
