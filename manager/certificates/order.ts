/**
 * One attempt to get a host name's certificate. The attempt stores each value before using it, and queries the authority for the
 * order's state. It can therefore continue another leader's order from any step.
 */

import type { CertificateId } from '../../proto/objects/ids.ts';
import { fitsKey, readCertificates } from '../../proto/pki/certificate.ts';
import { isWildcard } from '../../proto/routes/route.ts';
import { type AcmeSettings, entryAddressesOf, isPrivateName } from '../../proto/routes/settings.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import { certificateFactsOf, type HostCertificate, type Method } from '../model/kinds/certificates.ts';
import { chosenRouteServers } from '../model/routes/route-servers.ts';
import type { Account } from './account.ts';
import {
  AuthorityError,
  type CertificateOrdersOptions,
  type Challenge,
  isProblem,
  type Problem,
  type RemoteOrder,
  type Session,
} from './authority.ts';
import {
  authorityFault,
  type Fault,
  faultOfBoth,
  isTemporary,
  noServingNode,
  onlyFailedNodes,
  printable,
  privateName,
  refusal,
  unknownName,
} from './faults.ts';
import { isOwnCheck, lateOrderStep, methodsFor, withoutOrder } from './next-step.ts';
import type { TxtRecords } from './txt-records.ts';
import { pause, waitFor } from './waiting.ts';

/** How long a validation waits for slow nodes. */
const nodesWaitMs = 10_000;
const firstNodeWaitMs = 3_000;
/** How long the authority may take to validate and to issue, before the order is continued later. */
const authorityWaitMs = 90_000;
const firstPollMs = 100;
const longestPollMs = 3_000;

export class OrderAttempt {
  readonly #options: CertificateOrdersOptions;
  readonly #host: CertificateId;
  readonly #settings: AcmeSettings;
  readonly #signal: AbortSignal;
  readonly #txtRecords: TxtRecords;
  #addresses: readonly string[] = [];
  #method: Method = 'http-01';

  constructor(
    options: CertificateOrdersOptions,
    txtRecords: TxtRecords,
    host: CertificateId,
    settings: AcmeSettings,
    signal: AbortSignal,
  ) {
    this.#options = options;
    this.#txtRecords = txtRecords;
    this.#host = host;
    this.#settings = settings;
    this.#signal = signal;
  }

  /** Resolves with the fault, or with undefined once the certificate is stored. Rejects when the store fails or the signal aborts. */
  async run(account: Account): Promise<Fault | undefined> {
    if (isPrivateName(this.#settings, this.#host)) return privateName;
    if (!this.#settings.dnsHook) return this.#order(account, 'http-01');
    const addresses = isWildcard(this.#host) ? [] : await this.#options.resolver.addresses(this.#host);
    const [method, otherMethod] = methodsFor(this.#record(), addresses);
    const fault = await this.#order(account, method);
    // A new leader's nodes may still be connecting, so an open order waits for them. Orders by DNS-01 must not wait with it.
    if (fault?.kind === 'nodes' && this.#record().Order) return { ...fault, isGeneral: false };
    if (!fault || !otherMethod || !(fault.isOfMethod || isOwnCheck(fault.kind))) return fault;
    const other = await this.#order(account, otherMethod);
    return other && faultOfBoth(fault, other, method);
  }

  async #order(account: Account, method: Method): Promise<Fault | undefined> {
    this.#method = method;
    const obstacle = method === 'http-01' ? await this.#obstacle() : undefined;
    if (obstacle) return obstacle;
    const record = this.#record();
    if (record.Order && (record.Order.Method ?? 'http-01') !== method) await this.#save(withoutOrder(record));
    let isConnected = false;
    try {
      return await account.use(this.#settings, this.#signal, (session) => {
        isConnected = true;
        return this.#complete(session);
      });
    } catch (error) {
      this.#signal.throwIfAborted();
      if (isShoalError(error)) throw error;
      const problem: Problem =
        error instanceof AuthorityError ? error.problem : { type: 'unexpected', detail: messageOf(error) };
      const isGeneral = !isConnected || problem.status === 503 || problem.type === 'accountRevoked';
      if (!isGeneral && !isTemporary(problem)) return this.#refusal(problem);
      return { ...authorityFault(problem, this.#settings.directory), isGeneral };
    }
  }

  /** Checks for problems that would make the validation fail, so that no validation is wasted. */
  async #obstacle(): Promise<Fault | undefined> {
    const { progress, resolver, clock } = this.#options;
    const { Order, Failure } = this.#record();
    const hasWaited = Failure?.Kind === 'nodes';
    const mayAnswer = (): boolean => {
      const { ready, waiting } = progress(Order?.Challenge?.Token ?? '');
      return ready.length > 0 || (waiting.length > 0 && !(hasWaited && Order?.Challenge));
    };
    // Waits for HAProxy, which may still be starting for the first route. Users must not see that delay as a failure.
    await waitFor(clock, this.#signal, hasWaited ? 0 : firstNodeWaitMs, mayAnswer);
    if (!mayAnswer()) return noServingNode;
    const addresses = await resolver.addresses(this.#host);
    this.#addresses = addresses ?? [];
    if (addresses?.length === 0) return unknownName;
    return onlyFailedNodes(this.#addresses, chosenRouteServers(this.#options.store));
  }

  async #complete(session: Session, replacement?: RemoteOrder): Promise<Fault | undefined> {
    const { clock } = this.#options;
    let order = replacement ?? (await this.#storedOrder(session)) ?? (await this.#newOrder(session));
    let deadlineMs = clock.monotonicMs() + authorityWaitMs;
    const done = new Set<RemoteOrder['status']>();
    for (let polls = 0; order.status !== 'valid'; polls++) {
      if (order.status === 'invalid') {
        const problem = await this.#problemOf(session, order);
        return this.#refusal(problem ?? { type: 'unexpected', detail: 'the order became invalid' });
      }
      const step = order.status === 'ready' ? 'continue' : lateOrderStep(this.#record(), clock.now());
      if (step === 'replace') return this.#complete(session, await this.#newOrder(session));
      if (step === 'give-up')
        return this.#refusal({ type: 'late', detail: `it was still ${order.status} after an hour` });
      if (clock.monotonicMs() > deadlineMs) return this.#late();
      if (order.status === 'pending' && !done.has('pending')) {
        const challenge = await session.readChallenge(order, this.#method);
        const fault = challenge?.isPending && (await this.#validate(session, challenge));
        if (fault) return fault;
        // The time of the DNS hook and the name servers is not the authority's.
        if (this.#method === 'dns-01') deadlineMs = clock.monotonicMs() + authorityWaitMs;
        polls = 0;
      } else if (order.status === 'ready' && !done.has('ready')) {
        await this.#finalize(session, order);
        polls = 0;
      }
      done.add(order.status);
      await pause(clock, this.#signal, backoffMs(polls, firstPollMs, longestPollMs));
      order = (await session.readOrder(order.url)) ?? { ...order, status: 'invalid', authorizations: [] };
    }
    return this.#accept(await session.download(order));
  }

  async #late(): Promise<Fault> {
    const Order = this.#record().Order!;
    const LateSince = new Date(this.#options.clock.now()).toISOString();
    if (!Order.LateSince) await this.#save({ Order: { ...Order, LateSince } });
    return authorityFault(
      { type: 'late', detail: 'the order is not finished yet' },
      this.#settings.directory,
    );
  }

  /** Returns the previously started order, unless it has expired or the authority no longer knows it. */
  async #storedOrder(session: Session): Promise<RemoteOrder | undefined> {
    const { Order } = this.#record();
    if (Order?.Directory !== this.#settings.directory) return undefined;
    if (Order.URL === undefined) {
      // The authority may have created an order whose URL we failed to store.
      const found = await session.findOrder(this.#host).catch(() => undefined);
      if (found) await this.#save({ Order: { ...Order, URL: found.url } });
      return found;
    }
    const order = await session.readOrder(Order.URL);
    return order?.status === 'invalid' && !(await this.#problemOf(session, order)) ? undefined : order;
  }

  async #newOrder(session: Session): Promise<RemoteOrder> {
    const { acme, clock } = this.#options;
    const Order = {
      Directory: this.#settings.directory,
      Method: this.#method,
      StartedAt: new Date(clock.now()).toISOString(),
    };
    await this.#save({ Order, Private: { ...this.#record().Private, OrderKey: acme.newKey() } });
    const { Issued } = this.#record();
    const replacedChain = Issued?.Directory === Order.Directory ? Issued.Chain : undefined;
    const order = await session.createOrder(this.#host, replacedChain);
    await this.#save({ Order: { ...Order, URL: order.url } });
    return order;
  }

  async #problemOf(session: Session, order: RemoteOrder): Promise<Problem | undefined> {
    const challenge = await session.readChallenge(order, this.#method).catch((error: unknown) => {
      // Authorities delete expired authorizations.
      if (error instanceof AuthorityError && !isTemporary(error.problem)) return undefined;
      throw error;
    });
    return challenge?.problem ?? order.problem;
  }

  /** Makes the nodes or the name servers answer the challenge. */
  async #publish({ token, keyAuthorization }: Challenge): Promise<Fault | undefined> {
    const { progress, clock } = this.#options;
    const Order = this.#record().Order!;
    if (this.#method === 'dns-01') {
      const wanted = { Value: keyAuthorization, OrderURL: Order.URL!, Hook: this.#settings.dnsHook! };
      return this.#txtRecords.publish(this.#host, wanted, this.#signal);
    }
    if (Order.Challenge?.Token !== token)
      await this.#save({
        Order: { ...Order, Challenge: { Token: token, KeyAuthorization: keyAuthorization } },
      });
    await waitFor(clock, this.#signal, nodesWaitMs, () => progress(token).waiting.length === 0);
    return progress(token).ready.length === 0 ? noServingNode : undefined;
  }

  async #validate(session: Session, challenge: Challenge): Promise<Fault | undefined> {
    const fault = await this.#publish(challenge);
    if (fault) return fault;
    const Order = this.#record().Order!;
    await session.validate(challenge).catch(async (error: unknown) => {
      // The authority may have received the previous leader's request in the meantime.
      // Let's Encrypt then reports a conflict, while the challenge still looks pending.
      if (isProblem(error, 'conflict')) return;
      const order = isProblem(error, 'malformed') ? await session.readOrder(Order.URL!) : undefined;
      if (!order || (await session.readChallenge(order, this.#method))?.isPending) throw error;
    });
    return undefined;
  }

  async #finalize(session: Session, order: RemoteOrder): Promise<void> {
    await session.finalize(order, this.#host, this.#record().Private.OrderKey!).catch((error: unknown) => {
      // The authority may have received the previous leader's request in the meantime.
      if (!isProblem(error, 'orderNotReady')) throw error;
    });
  }

  async #accept(text: string): Promise<Fault | undefined> {
    const Key = this.#record().Private.OrderKey!;
    const chain = fitsKey(text, Key) ? readCertificates(text) : [];
    if (!chain[0]?.checkHost(this.#host, { subject: 'never' }))
      return this.#refusal({ type: 'unexpected', detail: 'it sent a certificate for another key or name' });
    const facts = certificateFactsOf(chain[0]);
    const Issued = {
      ...facts,
      Issuer: printable(facts.Issuer),
      Directory: this.#settings.directory,
      Chain: chain.join(''),
      Method: this.#method,
      ReceivedAt: new Date(this.#options.clock.now()).toISOString(),
    };
    await this.#save({
      Issued,
      IsRenewalRequested: undefined,
      Order: undefined,
      Failure: undefined,
      Private: { Key },
    });
    return undefined;
  }

  async #refusal(problem: Problem): Promise<Fault> {
    const { store, resolver } = this.#options;
    const allowedIssuers =
      problem.type === 'caa' ? await resolver.allowedIssuers(this.#host.replace('*.', '')) : [];
    const findings = {
      addresses: this.#addresses,
      allowedIssuers,
      method: this.#method,
      servers: chosenRouteServers(store),
      entryAddresses: entryAddressesOf(store.cluster()),
    };
    const canContinue = problem.type === 'rateLimited' && this.#record().Order?.URL !== undefined;
    return { ...refusal(problem, this.#host, findings), endsOrder: !canContinue };
  }

  /** The record exists unless the signal has aborted, because removing the record aborts the signal. */
  #record(): HostCertificate {
    this.#signal.throwIfAborted();
    return this.#options.store.get('certificate', this.#host)!;
  }

  async #save(fields: Partial<HostCertificate>): Promise<void> {
    this.#signal.throwIfAborted();
    await this.#options.propose([{ op: 'merge', kind: 'certificate', id: this.#host, fields }]);
  }
}
