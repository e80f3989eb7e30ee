/** Manages the cluster's account with an ACME authority. The account's key is stored before the account is registered. */
import pLimit from 'p-limit';
import { type AcmeAccountId, newId } from '../../proto/objects/ids.ts';
import type { AcmeSettings } from '../../proto/routes/settings.ts';
import { newMeta } from '../model/change.ts';
import type { AcmeAccount } from '../model/kinds/certificates.ts';
import { type CertificateOrdersOptions, isProblem, type Session } from './authority.ts';

export class Account {
  readonly #options: CertificateOrdersOptions;
  /** Serializes account changes, so that concurrent orders don't each register an account. */
  readonly #changing = pLimit(1);

  constructor(options: CertificateOrdersOptions) {
    this.#options = options;
  }

  hasOtherEmail(settings: AcmeSettings): boolean {
    const account = this.#stored(settings);
    return account?.URL !== undefined && account.Email !== settings.email;
  }

  /** Runs `work` with a registered account. If the authority no longer knows the account, registers a new account and retries once. */
  async use<T>(
    settings: AcmeSettings,
    signal: AbortSignal,
    work: (session: Session) => Promise<T>,
  ): Promise<T> {
    const { acme, propose } = this.#options;
    for (let isRepeated = false; ; isRepeated = true) {
      const { ID } = await this.#changing(() => this.#withKey(settings, signal));
      try {
        const { URL, Private } = await this.#changing(() => this.#registered(settings, signal));
        return await work(await acme.connect(settings, { key: Private.Key, url: URL }, signal));
      } catch (error) {
        if (isRepeated || !isProblem(error, 'accountDoesNotExist')) throw error;
        await this.#changing(() => propose([{ op: 'remove', kind: 'acmeAccount', id: ID }]));
      }
    }
  }

  #stored({ directory }: AcmeSettings): AcmeAccount | undefined {
    return this.#options.store.find('acmeAccount', 'name', directory)[0];
  }

  async #withKey(settings: AcmeSettings, signal: AbortSignal): Promise<AcmeAccount> {
    const { acme, propose, random } = this.#options;
    signal.throwIfAborted();
    if (!this.#stored(settings)) {
      const meta = newMeta(newId<AcmeAccountId>(random));
      const object = { ...meta, Directory: settings.directory, Private: { Key: acme.newKey() } };
      await propose([{ op: 'create', kind: 'acmeAccount', object }]);
    }
    return this.#stored(settings)!;
  }

  async #registered(settings: AcmeSettings, signal: AbortSignal): Promise<AcmeAccount> {
    const { acme, propose } = this.#options;
    const account = await this.#withKey(settings, signal);
    if (account.URL !== undefined && account.Email === settings.email) return account;
    const session = await acme.connect(settings, { key: account.Private.Key, url: account.URL }, signal);
    const fields = { URL: await session.register(settings.email), Email: settings.email };
    await propose([{ op: 'merge', kind: 'acmeAccount', id: account.ID, fields }]);
    return { ...account, ...fields };
  }
}
