/** Provides the checks for each kind of spec that a stack or an import can create. */

import { requireStoredImage } from '../../model/images/image-use.ts';
import type { View } from '../../model/view.ts';
import type { SpecChecks } from '../../stack/plan.ts';
import { checkNetwork } from './network-validation.ts';
import { checkAllowed, checkConfig, checkSecret, checkServiceShape } from './spec-validation.ts';

/** With `isPreview`, a spec may name an image that has not been built yet. */
export function stackObjectChecks(view: View, isPreview = false): SpecChecks {
  return {
    service: (spec) => {
      checkServiceShape(spec);
      checkAllowed(view, spec);
      if (!isPreview || spec.TaskTemplate.ContainerSpec.Image.includes('@')) requireStoredImage(view, spec);
    },
    network: checkNetwork,
    secret: checkSecret,
    config: checkConfig,
  };
}
