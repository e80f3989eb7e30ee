/** Finds the page that a service's routes show while its tasks don't answer. In: its labels and the store's configs. Out: the page, or why it can't be used. */
import { isUtf8 } from 'node:buffer';
import type { Labels, Service } from '../../proto/objects/objects.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { mostErrorPageBytes } from '../../proto/routes/route-limits.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { errorPageConfig } from '../model/routes/route-secrets.ts';
import type { View } from '../model/view.ts';

export function errorPageOf(view: Pick<View, 'find'>, labels: Labels): { html?: string; fault?: string } {
  const name = serviceOption(labels, 'route.errorPage');
  if (name === undefined) return {};
  const config = errorPageConfig(view, labels);
  if (config === undefined)
    return {
      fault: `config ${name} not found: list it under "configs" in the compose file, or create it with "${shoal} config create ${name} FILE"`,
    };
  const data = Buffer.from(config.Spec.Data ?? '', 'base64');
  if (data.length > mostErrorPageBytes)
    return {
      fault: `config ${config.Spec.Name} has ${data.length} bytes, and a page may have ${mostErrorPageBytes}: load its images and fonts from another service`,
    };
  if (!isUtf8(data)) return { fault: `config ${config.Spec.Name} is not HTML in UTF-8` };
  return { html: data.toString() };
}

export function errorPages(view: Pick<View, 'find'>, services: readonly Service[]) {
  return services.flatMap(({ ID, Spec }) => {
    const { html } = errorPageOf(view, Spec.Labels);
    return html ? [{ service_id: ID, html }] : [];
  });
}
