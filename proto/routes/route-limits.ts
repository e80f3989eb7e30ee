/**
 * The limits on routes. All stacks share each node's HAProxy, so one stack must not make it slow to start. A service outside of stacks counts as a
 * stack of its own.
 */
export const routeLimits = {
  routes: { what: 'routes in a stack', most: 2_000, remedy: 'use a wildcard such as *.example.com' },
  servers: {
    what: 'routes times replicas in a stack (with protocol=https, each counts as 10)',
    most: 20_000,
    remedy: 'use a wildcard such as *.example.com, or fewer replicas',
  },
  addresses: {
    what: 'allow= entries in a stack',
    most: 10_000,
    remedy: 'use larger subnets, or filter in a firewall',
  },
  certificates: {
    what: 'bytes in the certificate secrets of a stack',
    most: 500_000,
    remedy: 'let the cluster order the certificates, or use a wildcard',
  },
  passwords: {
    what: 'password hashes in a stack (a bcrypt hash of cost 10 counts as 32)',
    most: 1_600,
    remedy: 'remove users, or write costlier hashes again with "htpasswd -nB USER"',
  },
  allPasswords: {
    what: 'password hashes in the cluster (a bcrypt hash of cost 10 counts as 32)',
    most: 4_800,
    remedy:
      'remove users, write costlier hashes again with "htpasswd -nB USER", or ask an admin to shorten other lists',
  },
} as const;
