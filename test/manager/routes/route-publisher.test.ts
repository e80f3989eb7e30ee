/** Tests the leader's certificate records, and what the leader sends to nodes. */
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { createSecureContext } from 'node:tls';
import { type Change, newMeta } from '../../../manager/model/change.ts';
import type { HostCertificate } from '../../../manager/model/kinds/certificates.ts';
import { certificateOf, listedRoutesOf } from '../../../manager/model/routes/route-listing.ts';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { certificateRecords } from '../../../manager/routes/certificate-records.ts';
import { RoutePublisher } from '../../../manager/routes/route-publisher.ts';
import { routeStatusExpiry } from '../../../manager/routes/server-status.ts';
import type { RoutesUpdate } from '../../../proto/generated/shoal/v1/RoutesUpdate.ts';
import { asId, type CertificateId, type NodeId, newId } from '../../../proto/objects/ids.ts';
import { dataPlaneLabel, engineIdLabel } from '../../../proto/objects/node-labels.ts';
import type { Labels, Service } from '../../../proto/objects/objects.ts';
import { defaultAcmeDirectory } from '../../../proto/routes/settings.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { TestHost, testNode } from '../api/host.ts';
import { makeSpec } from '../orchestrator/world/objects.ts';
import { certificateFor } from './test-certificates.ts';

const dayMs = 24 * 3_600_000;
const directory = 'https://ca.lab.test/dir';
const host = asId<CertificateId>('a.example.com');

/** A store with the nodes n1 and n2, and a leader's route reconcilers and route publisher. */
class Bed {
  readonly host = new TestHost();
  readonly store = this.host.store;
  readonly publisher = new RoutePublisher({
    store: this.store,
    clock: this.host.clock,
    log: silentLog,
    propose: async (changes) => this.host.apply(changes),
  });
  /** The keys that need reconciliation, because an object changed or a requested wake-up time has come. */
  readonly #due = new Map(
    [certificateRecords, routeStatusExpiry].map((one) => [one, new Map<string, number>()]),
  );
  readonly #id = <I extends never>() => newId<I>(this.host.random);

  constructor() {
    this.host.clock.advance(Date.now() + dayMs - this.host.clock.now());
    this.store.onCommit((commit) => {
      this.publisher.onCommit(commit);
      for (const event of commit.kind === 'changed' ? commit.events : [])
        for (const [reconciler, due] of this.#due)
          for (const key of reconciler.keysFor(event, this.store)) due.set(key, 0);
    });
    for (const name of ['n1', 'n2']) {
      const node = testNode(asId(name), name, 'worker');
      node.Description.Engine.Labels = {
        [engineIdLabel]: name,
        [dataPlaneLabel]: 'vxlan',
      };
      this.host.apply([{ op: 'create', kind: 'node', object: node }]);
    }
  }

  /** Applies the changes, and lets the leader act on them. */
  async apply(...changes: Change[]): Promise<void> {
    this.host.apply(changes);
    const now = this.host.clock.now();
    for (const [reconciler, due] of this.#due) {
      for (;;) {
        const [key] = [...due].find(([, at]) => at <= now) ?? [];
        if (key === undefined) break;
        due.delete(key);
        const { changes, wakeAt } = reconciler.reconcile(this.store, key, now, this.#id as never);
        if (wakeAt !== undefined) due.set(key, wakeAt);
        if (changes.length > 0) this.host.apply(changes);
      }
    }
    this.host.clock.fire();
    await new Promise(setImmediate);
  }

  service(Name: string, route: string, secrets?: string): Change[] {
    const Labels = { 'shoal.route': route, ...(secrets && { 'shoal.route.certificate': secrets }) };
    return createServiceChanges(makeSpec({ Name, Labels }), 0, this.#id as never).changes;
  }

  secret(Name: string, text: string): Change {
    const Spec = { Name, Labels: {}, Data: Buffer.from(text).toString('base64') };
    return { op: 'create', kind: 'secret', object: { ...newMeta(this.#id()), Spec } };
  }

  removal(kind: 'service' | 'secret' | 'config', name: string): Change {
    return { op: 'remove', kind, id: this.store.find(kind, 'name', name)[0]!.ID } as Change;
  }

  settings(Labels: Labels): Change {
    const { ID, Spec } = this.store.cluster()!;
    return { op: 'merge', kind: 'cluster', id: ID, fields: { Spec: { ...Spec, Labels } } };
  }

  nodeLabels(name: string, Labels: Labels): Change {
    const { ID, Spec } = this.store.get('node', asId<NodeId>(name))!;
    return { op: 'merge', kind: 'node', id: ID, fields: { Spec: { ...Spec, Labels } } };
  }

  watch(name: string) {
    const updates: RoutesUpdate[] = [];
    const handle = this.publisher.watch(asId(name), {
      send: async (update) => void updates.push(update),
      end() {},
    });
    return { ...handle, updates, last: () => updates.at(-1)! };
  }
}

const ofRecord = (fields: Partial<HostCertificate>): Change => ({
  op: 'merge',
  kind: 'certificate',
  id: host,
  fields,
});
const order = {
  Directory: directory,
  URL: '',
  StartedAt: '',
  Challenge: { Token: 't', KeyAuthorization: 't.k' },
};

describe('the leader’s route publisher', () => {
  let bed: Bed;
  beforeEach(() => {
    bed = new Bed();
  });
  const agree = () => bed.settings({ 'shoal.acme.directory': directory, 'shoal.acme.agreed': directory });
  const issue = (Chain: string) => {
    const NotAfter = new Date(bed.host.clock.now() + 90 * dayMs).toISOString();
    return ofRecord({
      Issued: { Directory: directory, Chain, Issuer: '', NotBefore: '', NotAfter },
      Private: { Key: 'KEY' },
    });
  };

  it('sends the passwords of routes, and sends them again when their secret changes', async () => {
    const [ann, bob] = ['ann', 'bob'].map((user) => `${user}:$2y$05$${'a'.repeat(53)}`) as [string, string];
    await bed.apply(bed.secret('users', ann), ...bed.service('web', `${host}=80 passwords=users`));
    const node = bed.watch('n1');
    assert.deepEqual(node.last().passwords, [{ id: '/users', users: [ann] }]);
    await bed.apply(bed.removal('secret', 'users'), bed.secret('users', bob));
    assert.deepEqual(node.last().passwords, [{ id: '/users', users: [bob] }]);
  });

  it('sends a service’s error page, and sends it again when its config or the label changes', async () => {
    const config = (Name: string, html: string) => ({ ...bed.secret(Name, html), kind: 'config' }) as Change;
    await bed.apply(config('page', 'Zurück'), ...bed.service('web', `${host}=80`));
    const node = bed.watch('n1');
    const [{ ID, Spec }] = bed.store.list('service') as [Service];
    const Labels = { ...Spec.Labels, 'shoal.route.error-page': 'page' };
    await bed.apply({ op: 'merge', kind: 'service', id: ID, fields: { Spec: { ...Spec, Labels } } });
    assert.deepEqual(node.last().error_pages, [{ service_id: ID, html: 'Zurück' }]);
    await bed.apply(bed.removal('config', 'page'), config('page', 'Back soon'));
    assert.deepEqual(node.last().error_pages, [{ service_id: ID, html: 'Back soon' }]);
  });

  it('tells the nodes which names need a certificate, and lists those that still lack it', async () => {
    await bed.apply(...bed.service('web', `${host}=80,nas.lan=80,*.example.org=80`));
    const node = bed.watch('n1');
    const state = () => [
      node.last().certified_names,
      ...listedRoutesOf(bed.store, bed.store.list('service')[0]!).flatMap(({ Certificate, URL }) =>
        Certificate.IsAwaited ? URL : [],
      ),
    ];
    assert.deepEqual(state(), ['']);
    await bed.apply(bed.settings({ 'shoal.acme.agreed': defaultAcmeDirectory }));
    assert.deepEqual(state(), ['public', `https://${host}`, 'https://*.example.org']);
    await bed.apply(agree(), issue('CHAIN'));
    assert.deepEqual(state(), ['all', 'https://nas.lan', 'https://*.example.org']);
  });

  it('creates certificate records only after the ACME terms are accepted, and keeps an unused certificate until it expires', async () => {
    await bed.apply(...bed.service('web', `${host}=80,b.example.com=80`));
    assert.equal(bed.store.count('certificate'), 0);
    await bed.apply(agree());
    assert.equal(bed.store.count('certificate'), 2);
    await bed.apply(issue('CHAIN'));
    const node = bed.watch('n1');
    assert.deepEqual(node.last().certificates, [{ id: host, pem: 'CHAIN\nKEY\n', hosts: [host] }]);
    await bed.apply(bed.removal('service', 'web'));
    assert.deepEqual(
      bed.store.list('certificate').map(({ ID }) => ID),
      [host],
    );
    assert.deepEqual(node.last().removed_certificates, [host]);
    bed.host.clock.advance(90 * dayMs);
    await bed.apply();
    assert.equal(bed.store.count('certificate'), 0);
  });

  it('sends private keys only to nodes that serve routes, and sends only changes', async () => {
    await bed.apply(agree(), ...bed.service('web', `${host}=80`));
    await bed.apply(issue('CHAIN'));
    const [n1, n2, stock] = [bed.watch('n1'), bed.watch('n2'), bed.watch(bed.host.nodeId)];
    assert.deepEqual([stock.last().serves, stock.last().certificates], [false, []]);
    await bed.apply(bed.nodeLabels('n1', { 'shoal.routes': 'true' }));
    assert.deepEqual([n2.last().serves, n2.last().removed_certificates], [false, [host]]);
    await bed.apply(issue('RENEWED'));
    assert.deepEqual(
      n1.updates.map(({ complete, certificates }) => [complete, certificates?.[0]?.pem]),
      [
        [true, 'CHAIN\nKEY\n'],
        [false, 'RENEWED\nKEY\n'],
      ],
    );
    assert.equal(n2.updates.length, 2);
    await bed.apply(bed.nodeLabels('n1', { 'shoal.routes': 'false' }));
    assert.deepEqual([n1.last().serves, n2.last().serves], [false, true]);
  });

  it('reports which nodes answer an ACME challenge', async () => {
    await bed.apply(agree(), ...bed.service('web', `${host}=80`));
    const [n1, n2] = [bed.watch('n1'), bed.watch('n2')];
    const progress = () =>
      Object.values(bed.publisher.progress('t')).map((nodes) =>
        nodes.map(({ ID }: { ID: string }) => ID).join(),
      );
    n1.report({ revision: '1', is_known: true, is_serving: true });
    await bed.apply(ofRecord({ Order: order }));
    assert.deepEqual(n1.last().challenges, [{ token: 't', key_authorization: 't.k' }]);
    assert.deepEqual(progress(), ['', 'n1,n2', '']);
    n1.report({ revision: n1.last().revision, is_known: true, is_serving: true });
    n2.report({ revision: n2.last().revision, is_known: true });
    assert.deepEqual(progress(), ['n1', '', 'n2']);
  });

  it('stores a node’s report for as long as the node should serve routes', async () => {
    await bed.apply(...bed.service('web', `${host}=80`));
    const status = () => bed.store.get('node', asId<NodeId>('n1'))?.RouteServer;
    const node = bed.watch('n1');
    const problems = [{ message: 'port 80 is taken', remedy: 'stop nginx' }];
    node.report({ is_known: true, problems });
    await bed.apply();
    const Since = new Date(bed.host.clock.now()).toISOString();
    bed.host.clock.advance(5_000);
    node.report({ is_known: true, is_serving: true, problems });
    await bed.apply();
    assert.deepEqual(status(), {
      IsServing: true,
      Problems: [{ Message: 'port 80 is taken', Remedy: 'stop nginx', Since }],
    });
    await bed.apply(bed.removal('service', 'web'));
    assert.equal(status(), undefined);
  });

  it('sends a user’s certificate only once for all of its hosts, and orders the PEM blocks so that OpenSSL accepts them', async () => {
    const { chain, key } = certificateFor(['*.example.com']);
    const [leaf, issuer] = chain.split(/(?=-----BEGIN)/);
    const routes = `${host}=80,b.example.com=80,example.com=80`;
    await bed.apply(
      bed.secret('tls', `a note\r\n${key}${issuer}${leaf}`.replaceAll('\n', '\r\n')),
      ...bed.service('web', routes, 'tls'),
    );
    const [sent, ...others] = bed.watch('n1').last().certificates!;
    assert.deepEqual([sent?.hosts, sent?.pem, others], [[host, 'b.example.com'], chain + key, []]);
    createSecureContext({ cert: sent!.pem, key: sent!.pem });
    const { Own } = bed.store.get('certificate', host)!;
    assert.deepEqual(
      [Own?.Issuer, Date.parse(Own!.NotAfter)],
      ['issuer', Date.parse(new X509Certificate(leaf!).validTo)],
    );
  });

  it('replaces a user’s certificate in one update, even when the old secret is removed first', async () => {
    const [first, second] = [certificateFor([host]), certificateFor([host])];
    await bed.apply(bed.secret('tls', first.chain + first.key), ...bed.service('web', `${host}=80`, 'tls'));
    const node = bed.watch('n1');
    await bed.apply();
    bed.host.apply([
      bed.removal('secret', 'tls'),
      bed.secret('tls', second.chain + second.key),
      bed.settings({}),
    ]);
    bed.host.clock.fire();
    await bed.apply();
    const [before, after, ...more] = node.updates;
    assert.deepEqual(
      [after?.certificates?.[0]?.pem, after?.removed_certificates, more],
      [second.chain + second.key, [before?.certificates?.[0]?.id], []],
    );
  });

  it('serves a certificate without its intermediate with a warning, until the secret has the chain', async () => {
    const { chain, key } = certificateFor([host]);
    const [leaf] = chain.split(/(?<=END CERTIFICATE-----\n)/);
    const listed = () => certificateOf(bed.store, bed.store.list('service')[0]!, host);
    await bed.apply(bed.secret('tls', leaf + key), ...bed.service('web', `${host}=80`, 'tls'));
    const node = bed.watch('n1');
    await bed.apply();
    const { State, Reason, Remedy } = listed();
    assert.match(`${State}: ${Reason}: ${Remedy}`, /^ready: .*lacks the intermediate.*fullchain\.pem/);
    await bed.apply(bed.removal('secret', 'tls'), bed.secret('tls', chain + key));
    assert.deepEqual([listed().Reason, node.last().certificates?.[0]?.pem], [undefined, chain + key]);
    const alone = certificateFor([host], 90, { isSelfSigned: true });
    await bed.apply(bed.removal('secret', 'tls'), bed.secret('tls', alone.chain + alone.key));
    assert.deepEqual([listed().State, listed().Reason], ['ready', undefined]);
  });

  it('chooses the certificate that expires last when several services supply one for a host, and records unusable certificates', async () => {
    const [short, long] = [certificateFor([host], 10), certificateFor([host], 20)];
    await bed.apply(bed.secret('short', short.chain + short.key), bed.secret('long', long.chain + long.key));
    await bed.apply(
      ...bed.service('web', `${host}=80`, 'short'),
      ...bed.service('api', `${host}/api=80`, 'long'),
    );
    await bed.apply(...bed.service('bad', 'b.example.com=80', 'long'));
    assert.deepEqual(
      bed
        .watch('n1')
        .last()
        .certificates?.map(({ pem }) => pem),
      [long.chain + long.key],
    );
    assert.match(
      bed.store.get('certificate', asId('b.example.com'))?.OwnFailure?.Message ?? '',
      /not for b\.example\.com/,
    );
  });
});
