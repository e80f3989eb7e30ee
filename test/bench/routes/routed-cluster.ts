/** A cluster in the lab with the nginx service `web`, whose routes have a wildcard certificate from a secret. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { formatRoutes, routeLabel } from '../../../proto/routes/route.ts';
import { clientOf, formCluster } from '../../lab/cluster.ts';
import { realImage } from '../../lab/images/real-images.ts';
import { type Lab, type LabHost, waitFor } from '../../lab/lab.ts';
import { create, serviceOf, waitForRunning } from '../../lab/requests.ts';

export const boundMs = 120_000;
export const hostName = (name: string | number) => `route-${name}.lab.test`;

/** `/` has 1 kB that begin with the container's host name. `/page` is worth compressing, and `/check` admits requests with a cookie. */
const server = `server { listen 80; access_log off; keepalive_requests 100000000;
  location / { return 200 "$hostname ${'x'.repeat(1_000)}"; }
  location = /page { root /srv; default_type text/html; }
  location = /check { if ($http_cookie = "") { return 401; } add_header Remote-User alice; return 204; } }`;
/** 11 kB of real text that never changes. */
const pageFile = new URL('../../../../LICENSE', import.meta.url);

export class RoutedCluster {
  readonly lab: Lab;
  /** The leader. The load is sent to this node's proxies. */
  readonly first: LabHost;
  readonly certificateFile: string;
  readonly keyFile: string;

  constructor(lab: Lab) {
    this.lab = lab;
    this.first = lab.host(1);
    this.certificateFile = this.file('certificate.pem');
    this.keyFile = this.file('key.pem');
  }

  /** Returns a path that all hosts share. The file is removed with the lab. */
  file(name: string): string {
    return join('/var/lib', this.lab.name, name);
  }

  async onSwitch(...command: string[]): Promise<string> {
    return (await this.lab.script('exec', 'sw', ...command)).stdout;
  }

  /** Forms a cluster of managers that has no services yet. */
  async form(): Promise<void> {
    const { lab, first, certificateFile, keyFile } = this;
    await lab.allow(80, 443);
    await lab.script('image', 'nginx:lab', await realImage('nginx'));
    await formCluster(lab, lab.hosts.length);
    // The load uses all CPU time of the hosts, so a long heartbeat period is needed to keep nodes from being marked down.
    await first.shoal('swarm', 'update', '--dispatcher-heartbeat', '5s');
    await this.onSwitch(
      ...'openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=lab.test'.split(' '),
      ...['-addext', 'subjectAltName=DNS:*.lab.test', '-keyout', keyFile, '-out', certificateFile],
    );
    const pair = [certificateFile, keyFile].map((path) => readFileSync(path, 'utf8')).join('');
    await first.shoalWithInput(pair, 'secret', 'create', 'certificate', '-');
    await first.shoalWithInput(server, 'config', 'create', 'server', '-');
    await first.shoalWithInput(readFileSync(pageFile, 'utf8'), 'config', 'create', 'page', '-');
  }

  /** Creates the service `web`, and resolves when its tasks run. */
  async createWeb(host: string, replicas: number): Promise<void> {
    await create(
      this.first,
      'web',
      ...['--replicas', String(replicas), '--route', `${host}=80`, '--route-certificate', 'certificate'],
      ...['--config', 'source=server,target=/etc/nginx/conf.d/default.conf', '--hostname', '{{.Task.ID}}'],
      ...['--config', 'source=page,target=/srv/page'],
      ...(this.lab.hosts.length > 1 ? ['--constraint', `node.hostname!=${this.first.name}`] : []),
      ...['--no-resolve-image', 'nginx:lab'],
    );
    await waitForRunning(this.first, 'web', replicas);
  }

  /** Creates a service like `web`, with other routes. */
  async copyWeb(Name: string, hosts: readonly string[]): Promise<void> {
    const { Spec } = await serviceOf(this.first, 'web');
    await clientOf(this.first).post('/services/create', { ...Spec, ...routesTo(Spec, hosts), Name });
  }

  scaleWeb(Replicas: number): Promise<number> {
    return this.#updateWeb(() => ({ Mode: { Replicated: { Replicas } } }));
  }

  routeToWeb(hosts: readonly string[]): Promise<number> {
    return this.#updateWeb((spec) => routesTo(spec, hosts));
  }

  /** Gives `web` one route, which has an option. */
  async routeWith(host: string, option: string): Promise<void> {
    await this.#updateWeb(({ Labels }) => ({ Labels: { ...Labels, [routeLabel]: `${host}=80 ${option}` } }));
  }

  /** Updates `web`, and returns the Unix time in ms at which the request was sent. */
  async #updateWeb(change: (spec: ServiceSpec) => Partial<ServiceSpec>): Promise<number> {
    const { Spec, Version } = await serviceOf(this.first, 'web');
    const sentMs = Date.now();
    const query = { version: String(Version.Index) };
    await clientOf(this.first).post('/services/web/update', { ...Spec, ...change(Spec) }, query);
    return sentMs;
  }

  /** Waits until the nodes answer these URLs with a task's page, and with a certificate that curl accepts. */
  async waitUntilServed(urls: readonly string[], nodes: readonly LabHost[] = this.lab.hosts): Promise<void> {
    const flags = ['-sSf', '--fail-early', '--noproxy', '*', '-m', '10', '--cacert', this.certificateFile];
    for (const { name, address } of nodes) {
      await waitFor(`${name} to serve ${urls.at(-1)}`, boundMs, () =>
        this.onSwitch('curl', ...flags, '--connect-to', `::${address}:`, ...urls),
      );
    }
  }
}

function routesTo({ Labels }: ServiceSpec, hosts: readonly string[]): Pick<ServiceSpec, 'Labels'> {
  const routes = hosts.map((host) => ({ host, path: '', port: 80 }));
  return { Labels: { ...Labels, [routeLabel]: formatRoutes(routes) } };
}
