/** Bugs that only runs with volumes can find. */
import type { Engine } from '../../../agent/engine/engine.ts';
import type { EngineVolume, EngineVolumes } from '../../../agent/engine/engine-volumes.ts';
import { type Decisions, decisions } from '../../../manager/leader/leader.ts';
import type { Change } from '../../../manager/model/change.ts';
import type { Reconciler } from '../../../manager/model/reconciler-interface.ts';
import { nextGeneration } from '../../../manager/model/volumes/records.ts';
import type { VolumeMarker } from '../../../proto/objects/volume.ts';
import type { Plant } from '../cluster/machine-context.ts';

/** Reassigns the volumes of a failed node to another node, as if volumes could be rescheduled like tasks. */
function volumeFailover(): Decisions {
  const real = decisions(() => undefined);
  const failover: Reconciler = {
    name: 'volume failover',
    keysFor: ({ kind }) => (kind === 'node' ? ['all'] : []),
    allKeys: () => ['all'],
    reconcile(view) {
      const ready = view.list('node').find(({ Status }) => Status.State === 'ready');
      const changes = view.list('volume').flatMap((volume): Change[] => {
        const isDown = view.get('node', volume.NodeID)?.Status.State === 'down';
        return ready && isDown
          ? [{ op: 'update', kind: 'volume', object: nextGeneration(volume, ready) }]
          : [];
      });
      return { changes };
    },
  };
  return { ...real, reconcilers: [...real.reconcilers, failover] };
}

function withMethods<T extends object>(inner: T, replaced: Partial<T>): T {
  return new Proxy(inner, {
    get(target, name) {
      const value: unknown = Reflect.get(replaced, name) ?? Reflect.get(target, name);
      return typeof value === 'function' ? value.bind(target) : value;
    },
  });
}

function withVolumes(engine: Engine, replaced: Partial<EngineVolumes>): Engine {
  return withMethods(engine, { volumes: withMethods(engine.volumes, replaced) });
}

/** An engine that keeps markers by volume name, so that a marker outlives its volume. */
function keptMarker(engine: Engine): Engine {
  const markers = new Map<string, VolumeMarker>();
  const marked = (volume: EngineVolume): EngineVolume => {
    const marker = volume.marker ?? markers.get(volume.name);
    if (marker) markers.set(volume.name, marker);
    return { ...volume, ...(marker && { marker }) };
  };
  return withVolumes(engine, {
    list: async () => (await engine.volumes.list()).map(marked),
    inspect: async (name) => {
      const volume = await engine.volumes.inspect(name);
      return volume && marked(volume);
    },
  });
}

export const plantsOfVolumes: Readonly<Record<string, Plant>> = {
  'volume-failover': {
    what: 'the leader gives the volumes of a node that is down to another node',
    decide: volumeFailover,
    volumes: true,
  },
  'kept-marker': {
    what: 'the marker of a deleted volume stays, and is taken for that of a new one',
    engine: keptMarker,
    frequentAction: 'delete-volume',
    volumes: true,
  },
  'unseen-writer': {
    what: 'the agent does not see the other containers that use a volume',
    engine: (engine) => withVolumes(engine, { containersUsing: async () => [] }),
    frequentAction: 'start-ended-container',
    volumes: true,
  },
};
