/** Measures what the relay of the host's Docker socket costs, on a Debian host with the package. The peer is the engine's own socket. */
import { movedEngineSocket, usualSocket } from '../../proto/engine/socket-paths.ts';
import { debianLabMissing } from '../lab/debian/debian-lab.ts';
import { SetupLab } from '../lab/setup/setup-lab.ts';
import { type Bench, type BenchOptions, sized } from './bench-options.ts';
import { type Metric, ownMetric } from './report.ts';

const defaultRuns = sized(500, 5);
const copiedBytes = sized(1e9, 1e6);
const containers = 10;
/** The pages of Node's program file are left out, because shoald has loaded them anyway. */
const privateKilobytes = `sed -n 's/^RssAnon: *//p' /proc/"$(systemctl show -P MainPID shoal-relay)"/status`;

export const dockerSocket: Bench = {
  name: 'docker-socket',
  description: '"docker ps" through the relay of the host’s Docker socket, and the relay’s memory',
  missing: debianLabMissing,
  run: measure,
};

async function measure({ runs = defaultRuns, progress }: BenchOptions): Promise<Metric[]> {
  const lab = new SetupLab('shoal-bench-socket', [[]]);
  const host = lab.hosts[0]!;
  const megabytes = async () => (Number.parseInt(await host.shell(privateKilobytes), 10) * 1024) / 1e6;
  try {
    await lab.up();
    await lab.workstation.shell(`shoal setup --docker-socket cluster ${lab.destinations[0]}`);
    await host.shell(`tar -C /mnt -c busybox | docker import - busybox
      for n in $(seq ${containers}); do docker run -d --name c$n busybox /busybox sleep 1d; done`);
    progress(`running "docker ps" ${runs} times on each socket`);
    // The sockets take turns, so that a change of the machine's speed affects both.
    const output = await host.shell(`for run in $(seq ${runs}); do
        for socket in ${usualSocket} ${movedEngineSocket}; do
          start=$EPOCHREALTIME; docker -H unix://$socket ps >/dev/null; printf '%s %s ' $start $EPOCHREALTIME
        done; echo
      done`);
    const rows = output.split('\n').map((line) => line.trim().split(' ').map(Number));
    const ours = rows.map(([start, end]) => (end! - start!) * 1000);
    const peer = rows.map(([, , start, end]) => (end! - start!) * 1000);
    const afterLists = await megabytes();
    await host.shell(`head -c ${copiedBytes} /dev/zero | docker exec -i c1 /busybox cat >/dev/null`);
    const added = ours.map((ms, run) => ms - peer[run]!);
    return [
      { name: 'ps', unit: 'ms', ours, peer },
      { ...ownMetric('ps-added', 'ms', added), limit: { kind: 'percentile', percent: 50, atMost: 2 } },
      ownMetric('memory', 'MB', [afterLists], 20),
      ownMetric('memory-after-copy', 'MB', [await megabytes()], 20),
    ];
  } finally {
    await lab.down();
  }
}
