/** TLS for the API's TCP listeners: which certificate they present, and which clients they accept. */
import type { SecureContextOptions, TLSSocket } from 'node:tls';
import { leadsToRoots } from '../../../proto/pki/certificate.ts';
import { roleOfUnit } from '../../../proto/pki/credentials.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { plainShoal } from '../../../proto/syntax/recommended-commands.ts';
import { createRoot } from '../../ca/root.ts';
import { issueServerCertificate, userUnit } from '../../ca/user-certificates.ts';
import { listUsers } from '../../model/access/users.ts';
import type { ApiHost } from '../api-host.ts';
import { unrestrictedCluster } from '../http/request.ts';
import type { AuditTrail } from './audit-trail.ts';
import { authenticate } from './authentication.ts';
import type { Peer } from './connections.ts';

/** The contents of PEM files: the server's certificate chain and key, and the CA whose clients get full access. */
export interface TlsMaterial {
  readonly ca?: string;
  readonly cert: string;
  readonly key: string;
}

const dayMs = 24 * 3_600_000;

export class ApiTls {
  readonly #host: ApiHost;
  readonly #trail: AuditTrail;
  readonly #material: TlsMaterial | undefined;
  #current: { readonly key: string; readonly context: Promise<SecureContextOptions> } | undefined;

  constructor(host: ApiHost, trail: AuditTrail, material: TlsMaterial | undefined) {
    this.#host = host;
    this.#trail = trail;
    this.#material = material;
  }

  /** Returns the TLS options for the next connection, as the same object while they are unchanged. Rejects if there is no certificate. */
  async context(): Promise<SecureContextOptions> {
    const material = this.#material;
    if (material) return this.#cached('', async () => material);
    const { clock, random } = this.#host;
    const membership = this.#host.membership();
    const store = membership.kind === 'manager' ? membership.cluster.store : undefined;
    const cluster = store?.cluster();
    if (membership.kind !== 'manager' || !cluster) {
      throw new ShoalError(
        'not-a-manager',
        'only an unlocked manager has a certificate for the API; other nodes need --tlscert and --tlskey',
      );
    }
    const hostname = store?.get('node', membership.cluster.nodeId)?.Description.Hostname ?? '';
    const endpoints = listUsers(membership.cluster.store).map(({ Endpoint }) =>
      Endpoint.replace(/:\d+$/, ''),
    );
    const hosts = [
      ...new Set([this.#host.advertiseAddress(), hostname, 'localhost', '127.0.0.1', ...endpoints]),
    ]
      .filter(Boolean)
      .map((host) => host.replace(/^\[|\]$/g, ''));
    const now = clock.now();
    const key = JSON.stringify([cluster.TLSInfo.CertIssuerPublicKey, hosts, Math.floor(now / dayMs)]);
    return this.#cached(key, () => issueServerCertificate(cluster, hosts, { now, random }));
  }

  #cached(key: string, materialOf: () => Promise<TlsMaterial>): Promise<SecureContextOptions> {
    const contextOf = async (): Promise<SecureContextOptions> => {
      const { ca, ...own } = await materialOf();
      // Clients only send a certificate whose issuer the server names. This dummy root has the same name as the cluster's root
      // but signs nothing, so TLS itself accepts only the clients of --tlscacert.
      const { certificatePem } = await createRoot({ now: this.#host.clock.now(), random: this.#host.random });
      return { ...own, ca: [...(ca ? [ca] : []), certificatePem], minVersion: 'TLSv1.2' };
    };
    if (this.#current?.key !== key) this.#current = { key, context: contextOf() };
    return this.#current.context;
  }

  /**
   * Identifies the client of a connection, or rejects with a ShoalError to send to the client. Returns undefined when the
   * connection must be closed without a response, as clients expect of a listener with --tlscacert.
   */
  async peerOf(socket: TLSSocket): Promise<Peer | undefined> {
    const address = socket.remoteAddress?.replace(/^::ffff:/, '') ?? '';
    const certificate = socket.getPeerX509Certificate();
    const { CN = '', OU = '' } = certificate?.toLegacyObject().subject ?? {};
    const [name, unit] = [String(CN), String(OU)];
    if (certificate && unit !== userUnit && socket.authorized) {
      return { kind: 'trusted', address, name: `certificate ${name}` };
    }
    if (unit !== userUnit && this.#material?.ca) return undefined;
    const remedy = `An admin of the cluster can create one: ${plainShoal} user create NAME`;
    if (!certificate)
      throw new ShoalError('unauthenticated', `this API needs the client certificate of a user. ${remedy}`);
    const { store } = await unrestrictedCluster(this.#host);
    const peer = { kind: 'user', address, name, fingerprint: certificate.fingerprint256 } as const;
    const user = authenticate(store, peer, this.#host.clock.now());
    if (typeof user !== 'string') return peer;
    const whose = roleOfUnit(unit) ? 'a node' : 'no user';
    const Reason =
      unit === userUnit
        ? user
        : `this is the certificate of ${whose}, but the API needs a user certificate. ${remedy}`;
    // Anyone can create a certificate with any name, so a refusal is recorded only if the cluster issued the certificate.
    if (leadsToRoots(certificate.toString(), store.cluster()?.TLSInfo.TrustRoot ?? '')) {
      this.#trail.add({ User: name, Address: address, Request: 'connect' }, { Result: 'refused', Reason });
    }
    throw new ShoalError('unauthenticated', Reason);
  }
}
