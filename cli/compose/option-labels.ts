/** Lets a compose file set Shoal's options under a service's `labels`, where users of Compose write their labels. Pure. */
import { optionPrefix } from '../../proto/options/service-options.ts';

/** These labels are read from containers. */
const containerLabel = /^shoal\.(cleanup$|simulated\.)/;

interface Labelled {
  readonly labels?: Readonly<Record<string, string>> | undefined;
}

/** Moves the options to `deploy.labels`, so that changing them restarts no task. A label that is there already wins. */
export function withOptionsUnderDeploy<Service extends Labelled & { readonly deploy?: Labelled | undefined }>(
  service: Service,
): Service {
  const entries = Object.entries(service.labels ?? {});
  const options = entries.filter(([label]) => label.startsWith(optionPrefix) && !containerLabel.test(label));
  if (options.length === 0) return service;
  return {
    ...service,
    labels: Object.fromEntries(entries.filter((entry) => !options.includes(entry))),
    deploy: { ...service.deploy, labels: { ...Object.fromEntries(options), ...service.deploy?.labels } },
  };
}
