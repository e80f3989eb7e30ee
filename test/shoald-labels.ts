/** The labels by which the managers recognize a node that runs this release's shoald. */
import { daemonVersionLabel, engineIdLabel } from '../proto/objects/node-labels.ts';
import { packageVersion } from '../proto/runtime/version.ts';

/** With an empty id, each node counts as having an engine of its own. */
export const shoaldLabels = { [engineIdLabel]: '', [daemonVersionLabel]: packageVersion() };

export const previousShoaldLabels = { ...shoaldLabels, [daemonVersionLabel]: '0.6.0' };
