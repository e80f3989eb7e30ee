/** The handlers for the leader's requests about volumes. */

import type { VolumeMarker } from '../../proto/objects/volume.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { backupHandlers } from './backup/backup.ts';
import { Journal } from './backup/journal.ts';
import { loadHandlers } from './backup/load.ts';
import { withWritersPaused } from './backup/paused-copy.ts';
import { examineTarget } from './backup-target.ts';
import { compareVolume } from './comparison.ts';
import type { VolumeContext, VolumeHandlers } from './handler-types.ts';
import { hostReport } from './host-paths.ts';
import { KeptImages } from './mirrors/kept-images.ts';
import { mayMark } from './start-rules.ts';
import { directoryOf } from './transfer/data-swap.ts';
import { transferHandlers } from './transfer/transfer.ts';

export function volumeHandlers(context: VolumeContext): VolumeHandlers {
  const { volumes, engine } = context;
  const journal = new Journal(context);
  const transfers = transferHandlers(context, ({ name, maxPauseMs, signal }, work) => {
    const limit = { maxPauseMs, remedy: 'raise --max-pause, or copy while less is written' };
    return withWritersPaused({ ...context, journal, signal }, [name], limit, work);
  });
  const keptImages = new KeptImages(context);
  return {
    ...transfers,
    ...backupHandlers(context, journal),
    ...loadHandlers(context),
    async measure({ names }, { signal }) {
      const sizes = [];
      for (const name of names) {
        const size = await volumes.measure(name, signal);
        if (size) sizes.push({ name, ...size });
      }
      return { sizes };
    },
    async compare({ name, ...comparison }, { signal }) {
      await context.writtenFiles?.share(name);
      const volume = await volumes.inspect(name);
      if (!volume) throw new ShoalError('not-found', `volume ${name} is missing`);
      return compareVolume(name, directoryOf(volume), comparison, signal);
    },
    async mark({ name, marker }) {
      const isAllowed = (stored?: VolumeMarker) => mayMark(marker, stored, volumes.usedMarkers.get(name));
      return { isMarked: await volumes.writeMarker(name, marker, isAllowed) };
    },
    remove: async ({ name }) => ({ existed: await volumes.remove(name) }),
    async 'add-directory'(request) {
      if (!volumes.directories)
        throw new ShoalError('not-supported', 'a simulated engine has no directories');
      await volumes.directories.add(request);
      return {};
    },
    async 'follow-pair'(request) {
      if (!volumes.mirrors)
        throw new ShoalError('not-supported', 'this node can’t have copies of replicated volumes');
      await volumes.mirrors.follow(request);
      return {};
    },
    'examine-target': ({ path, nodeId }) => examineTarget(path, nodeId, context.clock),
    paths: (request) => hostReport(context, request),
    async 'pull-image'(request, call) {
      await keptImages.pull(request.image, () => transfers['pull-image'](request, call));
      return {};
    },
    async 'image-volumes'({ image, pull }, { signal }) {
      await keptImages.recover();
      if (pull) await engine.pull(image, pull.registryAuth, signal, { isForCommand: true });
      return { paths: await engine.imageVolumes(image) };
    },
  };
}
