/** Runs Debian's Prometheus on the lab's switch until the lab is removed, with the configuration and rules of deploy/monitoring. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { monitoringPath, type Rule } from '../../deploy/monitoring-files.ts';
import type { Lab, LabHost } from '../lab.ts';

const program = '/usr/bin/prometheus';
const address = '127.0.0.1:9090';

export const hasPrometheus = existsSync(program);

export interface Alert {
  readonly labels: { readonly alertname: string };
  readonly annotations: Rule['annotations'];
  readonly state: 'pending' | 'firing';
}

export class Prometheus {
  readonly #lab: Lab;

  private constructor(lab: Lab) {
    this.#lab = lab;
  }

  /** Starts Prometheus with shorter intervals and the lab's paths. It discovers the nodes through `manager`. */
  static async start(lab: Lab, manager: LabHost): Promise<Prometheus> {
    const folder = `/var/lib/${lab.name}/prometheus`;
    mkdirSync(folder);
    for (const name of ['prometheus.yml', 'alerts.yml']) {
      const text = readFileSync(monitoringPath(name), 'utf8')
        .replace(/\b(scrape_interval|evaluation_interval|for): \w+/g, '$1: 2s')
        .replace('/etc/prometheus', folder)
        .replace('/var/run/docker.sock', manager.shoalSocket);
      writeFileSync(join(folder, name), text);
    }
    const flags = `--config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address=${address}`;
    await lab.script('exec', 'sw', 'sh', '-c', `cd ${folder}; ${program} ${flags} >log 2>&1 &`);
    return new Prometheus(lab);
  }

  /** Returns the alerts whose condition is currently true. */
  async alerts(): Promise<Alert[]> {
    return (await this.#get<{ alerts: Alert[] }>('alerts')).alerts;
  }

  /** The present value of each series of a query. */
  async values(query: string): Promise<number[]> {
    const path = `query?${new URLSearchParams({ query })}`;
    const { result } = await this.#get<{ result: { value: [number, string] }[] }>(path);
    return result.map(({ value }) => Number(value[1]));
  }

  async #get<T>(path: string): Promise<T> {
    const { stdout } = await this.#lab.script(
      'exec',
      'sw',
      'curl',
      '-sSf',
      `http://${address}/api/v1/${path}`,
    );
    return (JSON.parse(stdout) as { data: T }).data;
  }
}
