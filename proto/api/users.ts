/** The responses of /users. */
import type { User } from '../objects/access.ts';

export interface UserResponse extends Omit<User, 'Certificate'> {
  readonly ExpiresAt: string;
  /** Whether the user's client still trusts a root certificate that has been replaced. */
  readonly HasFormerRoot: boolean;
}

/** What a user's client needs besides its private key, which never leaves the client. */
export interface IssuedResponse extends UserResponse {
  readonly Certificate: string;
  readonly TrustRoot: string;
  readonly Warnings: readonly string[];
}
