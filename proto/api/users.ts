/** The responses of /users. */
import type { User } from '../objects/access.ts';

export interface UserResponse extends Omit<User, 'Certificate'> {
  readonly ExpiresAt: string;
  /** The user's client still trusts a root that was replaced. */
  readonly HasFormerRoot: boolean;
}

/** What a user's client needs besides its key, which never leaves it. */
export interface IssuedResponse extends UserResponse {
  readonly Certificate: string;
  readonly TrustRoot: string;
  readonly Warnings: readonly string[];
}
