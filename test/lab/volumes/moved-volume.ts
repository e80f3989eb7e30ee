/**
 * A test service that writes numbered lines with its host name to a volume. The lab hosts use rsync 3.2.7, and a test can block rsync at each step of a
 * move.
 */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { ApiClient } from '../../../cli/client/api-client.ts';
import type { InspectedVolume } from '../../../proto/api/volumes.ts';
import type { MoveOperation } from '../../../proto/volumes/operations.ts';
import { clientOf, formCluster } from '../cluster.ts';
import { type Lab, type LabHost, type ShoaldOptions, waitClosely, waitFor } from '../lab.ts';
import { create } from '../requests.ts';
import { safety } from '../safety.ts';
import { oldestRsyncFolder } from './rsync-versions.ts';

/** The writer's script. On SIGTERM it waits until the file `hold` is gone, and writes one last line before it exits. */
const writer = `
  next() { echo $(( $(cat /data/log | wc -l) + 1 )) $(hostname) >> /data/log; }
  trap 'while [ -e /data/hold ]; do sleep 0.1; done; next; exit 0' TERM
  touch /data/log
  while :; do next; sleep 0.3; done`;

export class MovedVolume {
  readonly lab: Lab;
  /** A manager whose daemon runs. */
  observer: LabHost;
  readonly #gates: string;

  constructor(lab: Lab) {
    this.lab = lab;
    this.observer = lab.host(1);
    this.#gates = `/var/lib/${lab.name}/gates`;
  }

  get daemonOptions(): ShoaldOptions {
    return { environment: [`PATH=${this.#gates}:${oldestRsyncFolder}:${process.env.PATH}:/usr/sbin:/sbin`] };
  }

  /** Starts the cluster, and the service `db` with the volumes `data` and `extra` on `host`. */
  async start(managers: number, host: LabHost): Promise<void> {
    mkdirSync(this.#gates);
    const wrapper = `#!/bin/sh
      for last; do :; done
      case "$*" in *--version*) step=prepare;; *--archive*) step=copy;; *) step=none;; esac
      [ $step = copy ] && [ -n "$(ls -A "$last")" ] && step=verify
      while [ -e ${this.#gates}/$step ]; do : > ${this.#gates}/reached; sleep 0.05; done
      PATH=\${PATH#*${this.#gates}:} exec rsync "$@"`;
    writeFileSync(join(this.#gates, 'rsync'), wrapper, { mode: 0o755 });
    await formCluster(this.lab, managers, this.daemonOptions);
    await host.engine('volume', 'create', '--label', 'team=shop', 'data');
    await waitFor('the volume to be reported', 20_000, () => this.inspect());
    const mounts = ['data', 'extra'].flatMap((name) => ['--mount', `source=${name},target=/${name}`]);
    await create(
      this.observer,
      'db',
      ...mounts,
      '--stop-grace-period',
      '100s',
      'busybox:lab',
      'sh',
      '-c',
      writer,
    );
    await this.settled();
  }

  volumesOn(host: LabHost): string {
    return join(dirname(host.dataDir), 'docker', 'volumes');
  }

  /** Runs a shell command in the data directory of a volume. */
  async within(host: LabHost, command: string, volume = 'data'): Promise<string> {
    return (await host.exec('sh', '-ec', `cd ${this.volumesOn(host)}/${volume}/_data; ${command}`)).stdout;
  }

  inspect(name = 'data'): Promise<InspectedVolume> {
    return clientOf(this.observer).get<InspectedVolume>(`/swarm/volumes/${name}`);
  }

  async namesOn(host: LabHost): Promise<string[]> {
    return (await host.engine('volume', 'ls', '-q')).stdout.split('\n').filter(Boolean).sort();
  }

  /** Makes rsync block at `step` until release() is called. */
  hold(step: 'prepare' | 'copy' | 'verify'): void {
    rmSync(join(this.#gates, 'reached'), { force: true });
    writeFileSync(join(this.#gates, step), '');
  }

  async held(): Promise<void> {
    await waitFor('rsync to be held', 60_000, () => existsSync(join(this.#gates, 'reached')));
  }

  release(): void {
    for (const step of ['prepare', 'copy', 'verify']) rmSync(join(this.#gates, step), { force: true });
  }

  async reached(step: MoveOperation['Step']): Promise<void> {
    await waitClosely(`the step ${step}`, 60_000, async () => {
      const { Operation, Outcome } = await this.inspect();
      assert.equal(
        (Operation as MoveOperation | undefined)?.Step,
        step,
        JSON.stringify(Operation ?? Outcome),
      );
      return true;
    });
  }

  ended(): Promise<InspectedVolume> {
    return waitFor('the operation to end', 90_000, async () => {
      const volume = await this.inspect();
      assert.equal(JSON.stringify(volume.Operation), undefined);
      return volume;
    });
  }

  /**
   * Waits until exactly one host has both volumes, no staging volume is left, and the service's only container is writing on that host. Then checks that
   * no line is missing, and returns the host and the number of lines.
   */
  settled(): Promise<{ owner: LabHost; lines: number }> {
    let before: number | undefined;
    return waitFor('one owner on which the service writes', 60_000, async () => {
      const [data, extra] = [await this.inspect(), await this.inspect('extra')];
      assert.deepEqual([data.State, extra.State, extra.Node], ['ready', 'ready', data.Node]);
      const owner = this.lab.hosts.find(({ name }) => name === data.Node)!;
      for (const host of this.lab.hosts) {
        const engine = new ApiClient({ kind: 'unix', path: host.dockerSocket }, '');
        const { Volumes } = await engine.get<{ Volumes: { Name: string }[] | null }>('/volumes');
        const names = (Volumes ?? [])
          .map(({ Name }) => Name)
          .filter((name) => /^(data|extra|shoal-.*)$/.test(name));
        assert.deepEqual(names.sort(), host === owner ? ['data', 'extra'] : [], host.name);
        const running = await engine.get<unknown[]>('/containers/json', { filters: '{"name":["db"]}' });
        assert.equal(running.length, host === owner ? 1 : 0, host.name);
      }
      const lines = (await this.within(owner, 'cat log'))
        .split('\n')
        .filter(Boolean)
        .map((line) => Number.parseInt(line, 10));
      safety.deepEqual(
        lines,
        lines.map((_, at) => at + 1),
      );
      before ??= lines.length;
      return lines.length > before && { owner, lines: lines.length };
    });
  }
}
