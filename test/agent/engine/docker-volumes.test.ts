/**
 * Tests containers in the state `removing` with a fake engine, because a real engine shows that state too briefly. volume-compliance.ts has the other
 * cases.
 */
import assert from 'node:assert/strict';
import { DockerVolumes } from '../../../agent/engine/docker/docker-volumes.ts';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';

function volumesWith(listings: readonly (readonly string[])[]): DockerVolumes {
  let asked = 0;
  const get = async () =>
    listings[Math.min(asked++, listings.length - 1)]!.map((State) => ({ Id: State, State }));
  const clock = { after: (_delayMs: number, run: () => void) => queueMicrotask(run) };
  return new DockerVolumes({ get, clock } as unknown as EngineClient, true);
}

describe('listing the containers that use a volume on a Docker Engine', () => {
  it('waits for a container that is being removed', async () => {
    const volumes = volumesWith([['removing', 'exited'], ['removing', 'exited'], ['exited']]);
    assert.deepEqual(
      (await volumes.containersUsing('data')).map(({ phase }) => phase),
      ['ended'],
    );
  });

  it('counts a container as running when its removal never finishes', async () => {
    const [container] = await volumesWith([['removing']]).containersUsing('data');
    assert.deepEqual([container?.phase, container?.isBeingRemoved], ['running', true]);
  });
});
