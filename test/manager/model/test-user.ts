import type { User } from '../../../proto/objects/access.ts';

/** Returns a user whose certificate fingerprint is the user's name, and whose certificate expires a year after `nowMs`. */
export function testUser(Name: string, nowMs = Date.UTC(2026, 0, 1)): User {
  const ExpiresAt = new Date(nowMs + 365 * 24 * 3_600_000).toISOString();
  return {
    Name,
    Role: 'deploy',
    Stacks: [],
    Grants: [],
    CreatedAt: new Date(nowMs).toISOString(),
    Endpoint: 'm1:2376',
    Certificate: { Fingerprint: Name, ExpiresAt, IssuerPublicKey: '' },
  };
}
