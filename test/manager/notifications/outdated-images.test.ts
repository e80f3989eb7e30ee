/** Tests the leader's daily check of the services' tags, on real managers in virtual time. */
import assert from 'node:assert/strict';
import type { RegistryAnswer } from '../../../manager/images/registry-look-up.ts';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { formatPayload } from '../../../manager/notifications/formats.ts';
import { notesOf } from '../../../manager/problems/notes.ts';
import type { Notification } from '../../../proto/api/notifications.ts';
import { newId } from '../../../proto/objects/ids.ts';
import type { Cluster } from '../../../proto/objects/objects.ts';
import { checkImagesLabel } from '../../../proto/options/cluster-settings.ts';
import { ManagerGroup } from '../manager-group.ts';
import { makeSpec } from '../orchestrator/world/objects.ts';
import { testWebhook } from './examples.ts';

const digest = (digit: number) => `sha256:${String(digit).repeat(64)}`;
const found = (digit: number): RegistryAnswer => ({
  kind: 'found',
  distribution: { Descriptor: { digest: digest(digit) } },
});
const specWith = (Name: string, digit: number) =>
  makeSpec({
    Name,
    Mode: { Replicated: { Replicas: 0 } },
    TaskTemplate: { ContainerSpec: { Image: `db:1@${digest(digit)}` } },
  });

describe('notifications: outdated images', function () {
  this.timeout(60_000);
  const group = new ManagerGroup();
  const sent: Notification[] = [];
  let answer = found(2);
  let lookUps = 0;

  const store = () => group.leader().store;
  const merge = (fields: Partial<Cluster>) =>
    group.wait(group.leader().propose([{ op: 'merge', kind: 'cluster', id: store().cluster()!.ID, fields }]));
  const notes = () =>
    notesOf(store(), 0).flatMap(({ Kind, Object: { Type } }) => (Type === 'image' ? Kind : []));

  /** Lets the time pass that a check and its message need. Returns what the webhook was told about images. */
  async function news(): Promise<string[]> {
    await group.clock.run(80_000);
    const changes = sent.splice(0).flatMap(({ Began, Ended }) => [...Began, ...Ended]);
    return changes.filter(({ Kind }) => Kind === 'image-outdated').map(({ Cause }) => Cause);
  }

  async function nextDay(next: RegistryAnswer): Promise<string[]> {
    answer = next;
    const check = store().cluster()!.ImageCheck!;
    await merge({ ImageCheck: { ...check, At: check.At - 24 * 3_600_000 } });
    return news();
  }

  function deploy(digit: number) {
    const changes = store()
      .list('service')
      .map(
        ({ ID: id, Spec }) =>
          ({ op: 'merge', kind: 'service', id, fields: { Spec: specWith(Spec.Name, digit) } }) as const,
      );
    return group.wait(group.leader().propose(changes));
  }

  before(async () => {
    group.options = {
      async post(_url, { body }) {
        sent.push(JSON.parse(body));
        return { IsDelivered: true, Answer: '200 OK' };
      },
      async lookUpImage() {
        lookUps += 1;
        return answer;
      },
    };
    await group.form(3);
    const services = ['one', 'two'].flatMap(
      (name) => createServiceChanges(specWith(name, 1), group.clock.now(), () => newId(group.random)).changes,
    );
    await group.wait(
      group.leader().propose([...services, { op: 'create', kind: 'webhook', object: testWebhook('ops') }]),
    );
  });
  after(() => group.stop());

  it('asks no registry until the check is turned on, and then sends one note for a tag', async () => {
    assert.deepEqual([await news(), lookUps], [[], 0]);
    await merge({ Spec: { ...store().cluster()!.Spec, Labels: { [checkImagesLabel]: 'true' } } });
    await group.clock.run(80_000);
    const { headers, body } = formatPayload('ntfy', sent[0]!);
    assert.deepEqual([headers.Title, headers.Priority], ['Shoal: image db:1 is outdated', 'default']);
    assert.match(body, /^Note: image db:1: .* 2{12}, and one, two .*shoal service update --image db:1 one/s);
    assert.deepEqual([(await news()).length, lookUps, notes()], [1, 1, ['image-outdated']]);
  });

  it('neither asks nor sends again after a change of leader', async () => {
    group.kill(group.seats.find(({ manager }) => manager === group.leader())!);
    assert.deepEqual([await news(), lookUps], [[], 1]);
  });

  it('sends no digest twice, whether a look-up fails or an update is taken back', async () => {
    assert.deepEqual(await nextDay({ kind: 'limited', reason: '429' }), []);
    assert.deepEqual(notes(), ['image-outdated', 'unchecked']);
    await deploy(2);
    assert.deepEqual([await nextDay(found(2)), notes()], [[], []]);
    await deploy(1);
    assert.deepEqual([await nextDay(found(2)), notes(), lookUps], [[], ['image-outdated'], 4]);
  });

  it('sends the next digest, and forgets the former one', async () => {
    assert.match((await nextDay(found(3))).join('\n'), /^the tag now points to 3{12}.*$/);
    assert.equal(
      store()
        .list('webhook')[0]!
        .Announced.filter(({ IsNote }) => IsNote).length,
      1,
    );
    // The tag may have moved again since the check.
    await deploy(4);
    assert.deepEqual([await news(), notes()], [[], []]);
  });
});
