/** Nodes leave out services above a total cost of 12,000 (agent/routes/load-cost.ts). The rest of that is for routes and tasks. */
const mostLoadedPasswords = 10_000;

/** A response of this size fits into the kernel's buffers, so slow visitors of a stopped service cost HAProxy no memory. */
export const mostErrorPageBytes = 32 * 1024;

/**
 * The limits on routes. All stacks share each node's HAProxy, so one stack must not make it slow to start. A service outside of stacks counts as a
 * stack of its own. Any excess delays the other stacks' routes, so these limits hold for admins too, until they raise one by its `name`.
 */
export const routeLimits = {
  routes: {
    name: 'routes',
    what: 'routes in a stack',
    most: 2_000,
    remedy: 'use a wildcard such as *.example.com',
  },
  servers: {
    name: 'route-replicas',
    what: 'routes times replicas in a stack (with protocol=https, each counts as 10)',
    most: 20_000,
    remedy: 'use a wildcard such as *.example.com, or fewer replicas',
  },
  addresses: {
    name: 'route-addresses',
    what: 'allow= entries in a stack',
    most: 10_000,
    remedy: 'use larger subnets, or filter in a firewall',
  },
  authServices: {
    name: 'route-auth-services',
    what: 'different SERVICE:PORT after auth= in a stack',
    most: 20,
    remedy: 'let routes share a service',
  },
  certificates: {
    name: 'route-certificates',
    what: 'bytes in the certificate secrets of a stack',
    most: 500_000,
    remedy: 'let the cluster order the certificates, or use a wildcard',
  },
  headers: {
    name: 'route-headers',
    what: 'characters of response headers times routes in a stack',
    most: 500_000,
    remedy: 'use a wildcard such as *.example.com, or let the application set long headers',
  },
  pages: {
    name: 'route-pages',
    what: 'bytes in the error pages of the services of a stack',
    most: 1_000_000,
    remedy: 'use smaller pages',
  },
  passwords: {
    name: 'passwords',
    what: 'password hashes in a stack (a bcrypt hash of cost 10 counts as 32)',
    most: 1_600,
    highest: mostLoadedPasswords,
    remedy: 'remove users, or write costlier hashes again with "htpasswd -nB USER"',
  },
  allPasswords: {
    name: 'cluster-passwords',
    what: 'password hashes in the cluster (a bcrypt hash of cost 10 counts as 32)',
    most: 4_800,
    highest: mostLoadedPasswords,
    remedy:
      'remove users, write costlier hashes again with "htpasswd -nB USER", or ask an admin to shorten other lists',
  },
} as const;
