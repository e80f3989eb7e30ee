/** The rules by which earlier releases applied log entries. A manager that replays their log must accept and refuse the same entries. Pure. */
import { featureVersionOf } from '../model/feature-version.ts';
import type { View } from '../model/view.ts';

/** Release 0.4.0 added the rule that a service's kept image must exist. */
export function checksImages(view: View): boolean {
  return featureVersionOf(view) >= 3;
}
