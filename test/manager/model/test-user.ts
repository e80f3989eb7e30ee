import type { User } from '../../../proto/objects/access.ts';

/** Returns a user whose certificate fingerprint is the user's name. */
export function testUser(Name: string): User {
  return {
    Name,
    Role: 'deploy',
    Stacks: [],
    Grants: [],
    CreatedAt: '2026-01-01T00:00:00.000Z',
    Endpoint: 'm1:2376',
    Certificate: { Fingerprint: Name, ExpiresAt: '2027-01-01T00:00:00Z', IssuerPublicKey: '' },
  };
}
