/** Translates what services ask of Traefik, nginx-proxy or caddy-docker-proxy to routes, for a note. */
import { parseRoute, routeLabel } from '../../../proto/routes/route.ts';
import type { ProjectService } from '../project/project.ts';

export function lowestExposedPort({ expose = [], ports = [] }: ProjectService): string | undefined {
  const all = [...expose, ...ports.map(({ target }) => target)].map((one) => Number.parseInt(`${one}`, 10));
  return all.sort((a, b) => a - b)[0]?.toString();
}

export function routeAdvice(served: readonly (readonly [string, ProjectService])[]): string {
  const lines = served.map(([key, service]) => {
    const routes = [...new Set(routesOf(service))];
    const isValid = routes.length > 0 && routes.every((route) => 'host' in parseRoute(route));
    return `\n  ${key}: ${isValid ? `${routeLabel}=${routes.join(',')}` : 'translate its rules and port yourself'}`;
  });
  return `To use any node, replace the proxy with routes under deploy.labels. Routes need ports 80 and 443 open in each node's firewall, and have their own options for passwords, headers, compression and rate limits (docs/routes.md)${lines.join('')}`;
}

/** Returns no valid route for rules that a plain route would serve differently, such as those with a password. */
function routesOf(service: ProjectService): string[] {
  const all = Object.entries({ ...service.environment, ...service.labels }).map((entry) => entry.join('='));
  const values = (pattern: RegExp) => all.flatMap((one) => pattern.exec(one)?.[1] ?? []);
  const on = (hosts: string, rest: string) => hosts.split(/[\s,]+/).map((host) => host + rest);
  // Routes redirect to HTTPS by themselves.
  const redirects = values(/^traefik\.http\.middlewares\.([^.]+)\.redirectscheme\./i);
  const middlewares = values(/^traefik\.[^=]*\.middlewares=(.*)/i).filter((one) => !redirects.includes(one));
  const special = values(
    /^(traefik\.(tcp|udp|.*server\.scheme=(?!http$)|.*service=.*@)|caddy[._](?!tls|reverse_proxy=)|VIRTUAL_(DEST|PROTO)|NETWORK_ACCESS)/i,
  );
  const ports = values(
    /^(?:traefik\.http\..*\.server\.port=|VIRTUAL_PORT=|caddy\.reverse_proxy=\{\{ *upstreams )(\d+)/i,
  );
  if (middlewares.length + special.length > 0 || new Set(ports).size > 1) return [];
  const port = ports[0] ?? (service.labels?.caddy ? undefined : lowestExposedPort(service));
  const rules = values(/^traefik\.http\.routers\.[^.]+\.rule=(.*)/is).flatMap((rule) => rule.split('||'));
  return [
    ...values(/^(?:VIRTUAL_HOST|caddy)=(.*)/).flatMap((hosts) =>
      on(hosts, `${service.environment?.VIRTUAL_PATH ?? ''}=${port}`),
    ),
    ...rules.flatMap((rule) => {
      const match = /^Host\(([^)]+)\)(?:&&PathPrefix\(([^),]+)\))?$/.exec(rule.replace(/[\s`"]/g, ''));
      return on(match?.[1] ?? '', `${match?.[2] ?? ''}=${port}`);
    }),
  ];
}
