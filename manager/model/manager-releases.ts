/** Says which release the managers run, for changes that need no new feature version. Pure. */
import { daemonVersionLabel } from '../../proto/objects/node-labels.ts';
import { compareVersions } from '../../proto/syntax/release.ts';
import type { View } from './view.ts';

export function haveAllManagers(view: View, release: string): boolean {
  return view
    .find('node', 'role', 'manager')
    .every(
      ({ Description }) => compareVersions(Description.Engine.Labels[daemonVersionLabel] ?? '', release) >= 0,
    );
}
