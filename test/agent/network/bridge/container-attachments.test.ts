import assert from 'node:assert/strict';
import { AttachmentRequests } from '../../../../agent/network/bridge/container-attachments.ts';
import { isShoalError, ShoalError } from '../../../../proto/runtime/errors.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { settle, VirtualClock } from '../../../simulation/effects/clock.ts';
import { seededRandom } from '../../../simulation/effects/random.ts';

const lookMs = 10_000;
const makingMs = 120_000;

function begin(used = new Set<string>()) {
  const clock = new VirtualClock();
  let told = 0;
  const attachments = new AttachmentRequests({
    clock,
    random: seededRandom(1),
    log: silentLog,
    ready: async (id) => {
      if (id !== 'net1') throw new ShoalError('unavailable', `network ${id} is not ready`);
      return { name: 'front', nameservers: ['10.1.0.254'] };
    },
    onChange: () => {
      told += 1;
    },
    addressesInUse: async () => used,
    containersAt: async () => [],
    onContainers: async () => {},
  });
  attachments.start();
  const pass = async (ms: number) => {
    await clock.run(ms);
    await settle();
  };
  const ids = () => (attachments.requests() ?? []).map(({ id }) => id ?? '');
  const word = (id: string, address: string, network = 'net1') => ({
    id,
    network_id: network,
    addresses: [`${address}/24`],
  });
  return { attachments, clock, used, pass, ids, word, told: () => told };
}

describe('network attachments of standalone containers', () => {
  it('are requested from the managers, and returned with the assigned address', async () => {
    const { attachments, ids, word, told } = begin();
    attachments.answered([]);
    const before = told();
    const network = attachments.attach('front', ['one']);
    assert.equal(told(), before + 1);
    assert.deepEqual(attachments.requests(), [{ id: ids()[0], network: 'front', names: ['one'] }]);
    attachments.answered([word(ids()[0]!, '10.1.0.9')]);
    const { name, addresses, nameservers, release } = await network;
    assert.deepEqual([name, addresses, nameservers], ['front', ['10.1.0.9/24'], ['10.1.0.254']]);
    release();
    assert.deepEqual(ids(), []);
  });

  it('fail with the managers’ message when the managers refuse them, and are not requested again', async () => {
    const { attachments, ids } = begin();
    attachments.answered([]);
    const refused = assert.rejects(attachments.attach('front', []), (error) => {
      return isShoalError(error, 'permission-denied') && error.message === 'no';
    });
    attachments.answered([{ id: ids()[0]!, problem: 'no', problem_code: 'permission-denied' }]);
    await refused;
    assert.deepEqual(ids(), []);
  });

  it('pass to a successor on the same node, but only with both addresses', async () => {
    const { attachments, ids, used } = begin(new Set(['10.1.0.9']));
    attachments.answered([{ id: 'old', network_id: 'net1', addresses: ['10.1.0.9/24', 'fd00::9/64'] }]);
    const shared = await attachments.attach('net1', [], ['10.1.0.9', 'fd00:0::9']);
    shared.release();
    assert.deepEqual(ids(), ['old']);
    await assert.rejects(
      attachments.attach('net1', [], ['10.1.0.10', 'fd00::9']),
      /remove that container first/,
    );
    used.clear();
    void attachments.attach('net1', [], ['10.1.0.10', 'fd00::9']).catch(() => {});
    await settle();
    assert.deepEqual(
      attachments.requests()!.map(({ addresses }) => addresses),
      [['10.1.0.10', 'fd00::9']],
    );
  });

  it('time out when no manager answers or the bridge is missing', async () => {
    const { attachments, pass, ids, word } = begin();
    const late = assert.rejects(attachments.attach('front', []), (error) =>
      isShoalError(error, 'unavailable'),
    );
    await pass(lookMs);
    await late;
    attachments.answered([]);
    const broken = assert.rejects(attachments.attach('back', []), /net2 is not ready/);
    attachments.answered([word(ids()[0]!, '10.1.0.9', 'net2')]);
    await broken;
    assert.deepEqual(ids(), []);
  });

  it('are kept while a container has the address or is still being created', async () => {
    const { attachments, used, pass, ids, word } = begin();
    attachments.answered([]);
    const one = attachments.attach('front', []);
    attachments.answered([word(ids()[0]!, '10.1.0.9')]);
    await one;
    await pass(lookMs);
    assert.equal(ids().length, 1, 'being made');
    used.add('10.1.0.9');
    await pass(makingMs * 2);
    assert.equal(ids().length, 1, 'there');
    used.clear();
    await pass(lookMs);
    assert.equal(ids().length, 0, 'gone');
    const brief = attachments.attach('front', []);
    attachments.answered([word(ids()[0]!, '10.1.0.11')]);
    (await brief).made();
    await pass(lookMs);
    assert.equal(ids().length, 0, 'made, and gone before it was looked for');
    const never = attachments.attach('front', []);
    attachments.answered([word(ids()[0]!, '10.1.0.10')]);
    await never;
    await pass(makingMs + lookMs);
    assert.equal(ids().length, 0, 'never made');
  });

  it('are restored from the managers’ response after a restart, before the agent requests new attachments', async () => {
    const { attachments, used, pass, ids, word } = begin(new Set(['10.1.0.9']));
    assert.equal(attachments.requests(), undefined);
    attachments.answered([word('old', '10.1.0.9'), word('gone', '10.1.0.10')]);
    assert.deepEqual(ids(), ['old', 'gone']);
    await pass(lookMs);
    assert.deepEqual(ids(), ['old']);
    used.clear();
    await pass(lookMs);
    assert.deepEqual(ids(), []);
  });

  it('are kept while the engine does not answer', async () => {
    const { attachments, used, pass, ids, word } = begin();
    attachments.answered([word('old', '10.1.0.9')]);
    used.add = () => used;
    Object.defineProperty(used, 'has', {
      value: () => {
        throw new Error('no engine');
      },
    });
    await pass(lookMs * 3);
    assert.deepEqual(ids(), ['old']);
  });
});
