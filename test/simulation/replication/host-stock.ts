/** Models what a host of a replicated volume can run out of: the space on its disk, and the images in its engine. */
import type { EngineVolumes } from '../../../agent/engine/engine-volumes.ts';
import type { MirrorDevices } from '../../../agent/volumes/mirrors/devices.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Machine } from '../cluster/machine.ts';

const roomyBytes = 2 ** 50;

export class HostStock {
  /** While set, no mirror can be created or enlarged, and no container can be created or started. */
  isDiskFull = false;
  /** While set, pulls fail. */
  isRegistryAway = false;
  /** Set by a prune, until the next pull. */
  lacksImages = false;

  constructor({ engine }: Machine) {
    const volumes: EngineVolumes = engine.volumes;
    volumes.freeBytes = async () => (this.isDiskFull ? 0 : roomyBytes);
    const create = engine.create.bind(engine);
    const start = engine.start.bind(engine);
    const refuse = () => Promise.reject(new ShoalError('internal', 'no space left on device'));
    engine.create = (request) => (this.isDiskFull ? refuse() : create(request));
    engine.start = (containerId) => (this.isDiskFull ? refuse() : start(containerId));
    const [pull, imageVolumes] = [engine.pull.bind(engine), engine.imageVolumes.bind(engine)];
    engine.imageVolumes = (image) =>
      imageVolumes(image).then((paths) => (this.lacksImages ? undefined : paths));
    engine.pull = async (image, registryAuth, signal) => {
      const result = await pull(image, registryAuth, signal);
      this.lacksImages &&= this.isRegistryAway;
      if (this.lacksImages) throw new ShoalError('not-found', `No such image: ${image}`);
      return result;
    };
  }

  limited(devices: MirrorDevices): MirrorDevices {
    const run: MirrorDevices['run'] = async (step, ...rest) => {
      if (this.isDiskFull && (step === 'create' || step === 'grow-file')) throw new Error('the disk is full');
      return devices.run(step, ...rest);
    };
    return { ...devices, run };
  }
}
