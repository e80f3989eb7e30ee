/**
 * The daemon's monitoring endpoints: /metrics for Prometheus, and /health and /ready for load balancers and service managers. In:
 * the listen address, metrics and state. The server has no authentication and exposes nothing secret.
 */
import { createServer, type Server } from 'node:http';
import { Counter, Gauge, type Registry } from 'prom-client';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Log } from '../../../proto/runtime/runtime.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { splitHostPort } from '../../../proto/syntax/host-port.ts';

const defaultPort = 9323;

export interface Monitored {
  readonly metrics: { readonly registry: Registry };
  /** Returns the reason why the node is not ready, or undefined when it is ready. */
  unreadiness(): string | undefined;
}

/** Serves the monitoring endpoints at `address`, unless `address` is empty. */
export function serveMonitoring(address: string, daemon: Monitored, log: Log): Server | undefined {
  if (address === '') return undefined;
  const { registry } = daemon.metrics;
  addProcessMetrics(registry);
  const server = createServer((request, response) => {
    const respond = (status: number, text: string) => response.writeHead(status).end(`${text}\n`);
    switch (request.url?.split('?')[0]) {
      case '/metrics':
        registry.metrics().then(
          (text) => response.writeHead(200, { 'Content-Type': registry.contentType }).end(text),
          (error) => respond(500, messageOf(error)),
        );
        return;
      case '/health':
        respond(200, 'ok');
        return;
      case '/ready': {
        const reason = daemon.unreadiness();
        respond(reason === undefined ? 200 : 503, reason ?? 'ready');
        return;
      }
      default:
        respond(404, 'available paths: /metrics, /health and /ready');
    }
  });
  server.on('error', (error) => log.error({ address }, `metrics are not served: ${messageOf(error)}`));
  const withPort = /:\d+$/.test(address) ? address : `${address}:${defaultPort}`;
  server.listen(splitHostPort(withPort));
  return server;
}

/** Adds the process metrics, under Prometheus's standard names. */
export function addProcessMetrics(registry: Registry): void {
  new Counter({
    name: 'process_cpu_seconds_total',
    help: 'CPU time used by the daemon',
    registers: [registry],
    collect() {
      const { user, system } = process.cpuUsage();
      this.reset();
      this.inc((user + system) / 1e6);
    },
  });
  new Gauge({
    name: 'process_resident_memory_bytes',
    help: 'Memory used by the daemon',
    registers: [registry],
    collect() {
      this.set(process.memoryUsage.rss());
    },
  });
  const version = new Gauge({
    name: 'shoal_build_info',
    help: 'Versions of the daemon and of Node.js',
    labelNames: ['version', 'node'],
    registers: [registry],
  });
  version.set({ version: packageVersion(), node: process.version }, 1);
}
