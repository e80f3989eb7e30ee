/** Tests `shoal node reboot --all` on three managers, with load on a published port and a route of each host. */
import assert from 'node:assert/strict';
import { type LoadResult, startLoad } from '../clients/http-load.ts';
import { waitFor } from '../lab.ts';
import type { DebianHost, DebianLab } from './debian-lab.ts';

const minuteMs = 60_000;
const hostName = 'pair.lab.test';
const ports = [80, 8090];

/** `image` is nginx. Port 80 must be free. */
export function rebootTests(lab: DebianLab, image: string): void {
  const [h1, h2, h3] = lab.hosts as [DebianHost, DebianHost, DebianHost];
  const bootIds = () =>
    Promise.all(lab.hosts.map((host) => host.shell('cat /proc/sys/kernel/random/boot_id')));
  const ask = (words: string) => h1.shell(`docker -H unix:///run/shoal/shoal.sock ${words}`);
  const waitUntilServed = ({ address }: DebianHost) =>
    waitFor(`both ports of ${address}`, 2 * minuteMs, () => {
      const urls = ports.map((port) => `http://${address}:${port}/`);
      return lab.onSwitch(
        'curl',
        '-sSf',
        '--fail-early',
        '--noproxy',
        '*',
        '-m',
        '2',
        '-H',
        `Host: ${hostName}`,
        ...urls,
      );
    });

  before(async () => {
    const create = 'shoal service create --quiet --with-registry-auth';
    const health =
      "--health-cmd 'wget -qO /dev/null http://127.0.0.1/' --health-interval 1s --health-timeout 30s";
    await Promise.all([
      h1.shell(
        `${create} --name pair --replicas 2 --publish 8090:80 --route ${hostName}=80 ${health} ${image}`,
      ),
      h2.shell(`${create} --name files --constraint node.hostname==h2 --mount src=files,dst=/files ${image}`),
    ]);
    await Promise.all(lab.hosts.map(waitUntilServed));
  });
  after(() => h1.shell('shoal service rm pair files'));

  it('reboots all hosts in turn, and loses no request at the hosts that are up', async () => {
    const before = await bootIds();
    const environment = { ...process.env, LOAD_HOST_NAME: hostName };
    const loads = lab.hosts.map(({ address }) =>
      ports.map((port) => startLoad(lab.enterSwitch, environment, address, port, 10)),
    );
    let results: LoadResult[][];
    let log = '';
    try {
      // The shutdown of h3 may end this shell. The hosts have this machine's clock.
      const stamped = 'while IFS= read -r line; do echo "$(date +%s%3N) $line"; done';
      await h3
        .shell(`(shoal node reboot --all --yes --timeout 2m 2>&1 | ${stamped}) >reboot.log`)
        .catch(() => '');
      log = await waitFor('the log on h3', 2 * minuteMs, () => h3.shell('cat reboot.log'));
      assert.match(log, /h3: rebooting this machine/);
      await waitFor('h3 to boot again', 2 * minuteMs, async () => (await bootIds())[2] !== before[2]);
      await waitFor('the cluster to be whole', 2 * minuteMs, async () => {
        const nodes = await ask("node ls --format '{{.Status}} {{.Availability}} {{.ManagerStatus}}'");
        assert.equal(nodes.match(/^Ready Active (Leader|Reachable)$/gm)?.length, 3, nodes);
        assert.equal(
          await ask("service ls -f name=pair -f name=files --format '{{.Replicas}}' | sort"),
          '1/1\n2/2',
        );
        return true;
      });
      await waitUntilServed(h3);
    } finally {
      results = await Promise.all(loads.map((own) => Promise.all(own.map((load) => load.finish()))));
    }
    assert.match(
      log,
      /files stops and does not run while node h2 is drained, because its volume files is there/,
    );
    assert.ok((await bootIds()).every((id, at) => id !== before[at]));
    assert.doesNotMatch(
      await ask("node inspect h1 h2 h3 --format '{{json .Spec.Labels}}'"),
      /shoal\.(reboot|drain)/,
    );

    const timeOf = (line: string) => Number(new RegExp(`^(\\d+) ${line}`, 'm').exec(log)![1]);
    for (const [at, { name }] of lab.hosts.entries()) {
      // A host is down from the request until the command prints its name.
      const [downMs, upMs] = [timeOf(`${name}: rebooting`), name === 'h3' ? Date.now() : timeOf(`${name}$`)];
      for (const [index, { beganAtMs, failures, succeeded }] of results[at]!.entries()) {
        const lost = failures.filter(
          ({ sentMs, failedMs }) => beganAtMs + failedMs < downMs || beganAtMs + sentMs > upMs,
        );
        assert.deepEqual(
          lost,
          [],
          `${name}:${ports[index]}, from ${beganAtMs}: ${JSON.stringify(lost)}\n${log}`,
        );
        assert.ok(succeeded > 100, `${name}:${ports[index]} has answered ${succeeded} requests`);
      }
    }
  });
}
