/** The part of the compliance suite for an engine's volumes. */

import assert from 'node:assert/strict';
import type { ContainerRequest, EngineEvent } from '../../../agent/engine/engine.ts';
import { asId, type VolumeId } from '../../../proto/objects/ids.ts';
import { hashOfOptions } from '../../../proto/volumes/volume-options.ts';
import type { EngineUnderTest } from './engine-under-test.ts';

const marker = { ID: asId<VolumeId>('v1'), Generation: 3 };

export function volumeCompliance(
  subject: () => EngineUnderTest,
  made: (over: Partial<ContainerRequest>) => Promise<string>,
): void {
  let serial = 0;
  const newName = () => `shoal-compliance-${process.pid}-${++serial}`;
  const mounting = (Source: string, more: object = {}): Promise<string> => {
    const { lasting } = subject();
    const Mounts = [{ Type: 'volume', Source, Target: '/data', ...more }];
    return made({ config: { ...lasting, HostConfig: { ...(lasting.HostConfig as object), Mounts } } });
  };

  it('keeps a volume’s labels and marker when the creation is repeated, and deletes both when the volume is removed', async () => {
    const { volumes } = subject().engine;
    const name = newName();
    assert.equal(await volumes.inspect(name), undefined);
    assert.equal(await volumes.writeMarker(name, marker), false);
    assert.equal((await volumes.create(name, { a: '1' })).marker, undefined);
    assert.equal(await volumes.writeMarker(name, marker), true);
    const again = await volumes.create(name, { b: '2' });
    assert.deepEqual([again.labels, again.marker, again.isExternal], [{ a: '1' }, marker, false]);
    assert.deepEqual(
      (await volumes.list()).filter((one) => one.name === name),
      [again],
    );
    assert.equal((await volumes.measure(name))?.files, 0);
    await volumes.remove(name);
    await assert.rejects(volumes.remove(name), { code: 'not-found' });
    assert.equal(await volumes.measure(name), undefined);
    assert.equal((await volumes.create(name, {})).marker, undefined);
    await volumes.writeMarker(name, marker);
    assert.equal(await volumes.writeMarker(name, undefined), true);
    assert.equal((await volumes.inspect(name))?.marker, undefined);
  });

  it('lists the containers of a volume, and does not remove the volume while a container mounts it', async () => {
    const { engine, until } = subject();
    const name = newName();
    const [writer, reader] = [await mounting(name), await mounting(name, { ReadOnly: true })];
    await mounting(newName());
    const users = async () =>
      Object.fromEntries(
        (await engine.volumes.containersUsing(name)).map((one) => [one.id, [one.phase, one.isWriter]]),
      );
    await until(engine.start(writer));
    assert.deepEqual(await users(), { [writer]: ['running', true], [reader]: ['created', false] });
    await until(engine.stop(writer, 0));
    await until(engine.remove(reader));
    assert.deepEqual(await users(), { [writer]: ['ended', true] });
    await assert.rejects(engine.volumes.remove(name), { code: 'already-exists' });
  });

  it('does not list anonymous volumes, and writes no marker to a volume with options', async () => {
    const { volumes } = subject().engine;
    const before = (await volumes.list()).length;
    const name = newName();
    await mounting('');
    const Options = { type: 'tmpfs', device: 'tmpfs' };
    await mounting(name, { VolumeOptions: { DriverConfig: { Name: 'local', Options } } });
    assert.equal((await volumes.list()).length, before + 1);
    const optionsHash = hashOfOptions('local', Options);
    assert.deepEqual(await volumes.inspect(name), { name, labels: {}, isExternal: true, optionsHash });
    assert.equal(await volumes.writeMarker(name, marker), false);
  });

  it('sends events when a volume is created, mounted and removed', async () => {
    const { engine, until, waitFor } = subject();
    const name = newName();
    const events: EngineEvent[] = [];
    const watching = new AbortController();
    engine.watch((event) => events.push(event), watching.signal);
    try {
      await waitFor(() => events.length > 0);
      const containerId = await mounting(name);
      await until(engine.start(containerId));
      await until(engine.remove(containerId));
      await engine.volumes.remove(name);
      const ofVolume = () =>
        events.filter((event) => event.kind === 'volume').filter((event) => event.name === name);
      await waitFor(() => ofVolume().at(-1)?.action === 'destroy');
      assert.deepEqual([...new Set(ofVolume().map(({ action }) => action))], ['create', 'mount', 'destroy']);
      assert.deepEqual(ofVolume().at(-2), { kind: 'volume', name, action: 'mount', containerId });
    } finally {
      watching.abort();
    }
  });

  it('preventStart also blocks a container that uses the host network, until it is reconnected', async () => {
    const { engine, until, lasting } = subject();
    const config = { ...lasting, HostConfig: { NetworkMode: 'host' } };
    const id = await made({ config });
    assert.equal(await engine.volumes.preventStart(id), true);
    await assert.rejects(until(engine.start(id)), /task.*has.ended/);
    assert.equal(await engine.reconnect(id, { name: '', labels: {}, image: '', config }), true);
    await until(engine.start(id));
  });

  it('preventStart blocks every later start of a stopped container, and does not affect a running container', async () => {
    const { engine, until } = subject();
    const name = newName();
    const [ended, created] = [await mounting(name), await mounting(name)];
    await until(engine.start(ended));
    assert.equal(await engine.volumes.preventStart(ended), false);
    await until(engine.stop(ended, 0));
    for (const id of [ended, created]) {
      assert.equal(await engine.volumes.preventStart(id), true);
      await assert.rejects(until(engine.start(id)), /task.*has.ended/);
      await assert.rejects(until(engine.start(id)), /task.*has.ended/);
    }
    for (const { phase, isStartPrevented } of await engine.volumes.containersUsing(name)) {
      assert.deepEqual([phase === 'running', isStartPrevented], [false, true]);
    }
    await until(engine.remove(ended));
    assert.equal(await engine.volumes.preventStart(ended), false);
  });
}
