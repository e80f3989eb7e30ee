/** Tests the diagnostics of overlay networks: node problems, the endpoints that each node has programmed, and connection traces. */
import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import type { NetworkTrace } from '../../../proto/api/network-trace.ts';
import type { NetworkDifference, NetworkEndpoints } from '../../../proto/api/networks.ts';
import type { ServiceWhy } from '../../../proto/api/services.ts';
import type { NodeProblem } from '../../../proto/objects/objects.ts';
import { clientOf, formCluster, runningTasks, tasksOf } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { webServer } from '../requests.ts';

/** This timeout must exceed a node's reconcile interval. */
const boundMs = 45_000;
const flushed = 'nft flush chain inet shoal shoal_pre';

describe('lab: network diagnostics', () => {
  let lab: Lab;

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    lab = await Lab.up(3, 'shoal-lab-sight');
    await formCluster(lab, 3);
    await lab.host(1).shoal('network', 'create', '-d', 'overlay', 'front');
  });

  after(async () => {
    await lab?.down();
  });

  async function problemsOf(name: string): Promise<readonly (NodeProblem & { Service?: string })[]> {
    const node = await clientOf(lab.host(1)).get<{ Problems?: NodeProblem[] }>(`/nodes/${name}`);
    return node.Problems ?? [];
  }

  it('while another program occupies a published port, the node and its tasks report the conflict', async () => {
    const [first, second] = [lab.host(1), lab.host(2)];
    const hold = 'busybox nc -ll -p 8080 -e true >/dev/null 2>&1 & echo $!';
    const pid = (await second.exec('sh', '-c', hold)).stdout.trim();
    await first.shoal(
      ...['service', 'create', '--name', 'web', '--mode', 'global', '--network', 'front'],
      ...['--publish', '8080:80', '--stop-grace-period', '1s', ...webServer()],
    );
    const held = /port 8080\/tcp is held by another program/;
    await waitFor('the problem', boundMs, async () => (await problemsOf('h2')).length > 0);
    const [problem] = await problemsOf('h2');
    assert.equal(problem?.Service, 'web');
    assert.match(problem?.Message ?? '', held);
    assert.deepEqual(await problemsOf('h1'), []);
    const { stdout: pretty } = await first.shoal('node', 'inspect', '--pretty', 'h2');
    assert.match(pretty, /Problems:\n {2}- service web: port 8080\/tcp is held/);
    await waitFor('the stock client to show it', boundMs, async () => {
      const { stdout } = await first.docker(
        'service',
        'ps',
        '--no-trunc',
        '--format',
        '{{.Node}} {{.Error}}',
        'web',
      );
      const lines = stdout.trim().split('\n');
      return (
        lines.some((line) => line.startsWith('h2') && held.test(line)) &&
        lines.filter((line) => held.test(line)).length === 1
      );
    });
    assert.match((await first.docker('node', 'inspect', 'h2')).stdout, held);
    const why = await clientOf(first).get<ServiceWhy>('/services/web/why');
    assert.ok(
      why.Reasons.some((reason) => /^on node h2, port 8080\/tcp/.test(reason)),
      why.Reasons.join(),
    );
    await second.exec('kill', pid);
    await waitFor('the problem to be gone', boundMs, async () => (await problemsOf('h2')).length === 0);
    assert.deepEqual(
      (await tasksOf(first, 'web')).flatMap(({ Status }) => Status.Err ?? []),
      [],
    );
    await waitFor('the port to answer', boundMs, async () => {
      const { stdout } = await second.exec('curl', '-s', '-m', '3', `http://${second.address}:8080/`);
      return stdout.trim() !== '';
    });
    assert.equal((await runningTasks(first, 'web')).length, 3);
  });

  /** Queries a follower, which in turn queries the leader. */
  async function seen(): Promise<{ Name: string } & NetworkEndpoints> {
    const { stdout } = await lab.host(2).shoal('network', 'inspect', 'front');
    const [network] = JSON.parse(stdout) as [{ Name: string } & NetworkEndpoints];
    return network;
  }

  /** Whether each of the three nodes has rules for all three tasks. */
  async function isHeldByAll(): Promise<boolean> {
    const { Nodes, Endpoints } = await seen();
    const isHeld = Endpoints.every(
      ({ Programmed, Missing }) => Programmed.length === 3 && Missing.length === 0,
    );
    return isHeld && Endpoints.length === 3 && Nodes.every(({ State }) => State === 'current');
  }

  it('a network lists its endpoints, and which nodes have rules for each endpoint', async () => {
    const first = lab.host(1);
    const names = lab.hosts.map(({ name }) => name);
    await waitFor('every node to hold every endpoint', boundMs, isHeldByAll);
    const network = await seen();
    assert.equal(network.Name, 'front');
    assert.deepEqual(network.Endpoints.map(({ Node }) => Node).sort(), names);
    const { stdout: lines } = await first.shoal(
      ...[
        'network',
        'inspect',
        '--format',
        '{{range .Endpoints}}{{.Node}} {{join .Programmed ","}};{{end}}',
        'front',
      ],
    );
    assert.ok(
      names.every((name) => lines.includes(`${name} h1,h2,h3;`)),
      lines,
    );
    const { stdout: pretty } = await first.shoal('network', 'inspect', '--pretty', 'ingress');
    assert.match(pretty, /web +10\.\d+\.\d+\.\d+ +8080->80\/tcp +\d+ +all 3 nodes/);
    // A host whose agent is dead keeps its rules and gets no new rules.
    await lab.host(3).killShoald('SIGKILL');
    await first.shoal('service', 'update', '--detach', '--label-add', 'shoal.ingress=local', 'web');
    await waitFor('the node to be named', boundMs, async () => {
      const { Nodes, Endpoints } = await seen();
      const [third] = Nodes.filter(({ Name }) => Name === 'h3');
      return third?.State === 'down' && Endpoints.every(({ Programmed }) => Programmed.join() === 'h1,h2');
    });
    await lab.host(3).startShoald();
    // The wait includes the node's own task, which restarts shortly after the agent.
    await waitFor('it to hold everything again', boundMs, isHeldByAll);
  });

  it('`network diff` reports what a node’s kernel is missing, without changing the kernel', async () => {
    const [first, second] = [lab.host(1), lab.host(2)];
    const diff = async (name: string) => (await lab.host(3).shoal('network', 'diff', name)).stdout.trim();
    await waitFor('nothing to be left to do on every node', boundMs, async () => {
      const all = await Promise.all(lab.hosts.map(({ name }) => diff(name)));
      return all.every((text, index) =>
        text.startsWith(`${lab.hosts[index]?.name}: the kernel has the desired state`),
      );
    });
    await second.whileRepeating(flushed, async () => {
      const lacks = (lines: readonly string[]) =>
        lines.length === 5 && lines.every((line) => line.startsWith('nft add rule inet shoal shoal_pre '));
      await waitFor('what it lacks', boundMs, async () => lacks((await diff('h2')).split('\n')));
      // Polls, because a change may still be on its way to the node. Such a change arrives soon and does not count as missing.
      await waitFor('the other node to lack nothing', boundMs, async () => {
        const ofFirst = await diff('h1');
        if (ofFirst.startsWith('h1: the kernel has')) return true;
        throw new Error(ofFirst);
      });
      await waitFor('the same as JSON', boundMs, async () => {
        const { stdout } = await first.shoal('network', 'diff', '--format', 'json', 'h2');
        return lacks((JSON.parse(stdout) as NetworkDifference).Operations);
      });
    });
    await waitFor('the node to heal it', boundMs, async () =>
      (await diff('h2')).startsWith('h2: the kernel has'),
    );
  });

  it('`network trace` follows a connection to each destination, or to the point of failure', async () => {
    const [first, second] = [lab.host(1), lab.host(2)];
    const isolated = ['service', 'create', '--name', 'hidden', '--network', 'back', ...webServer()];
    await first.shoal('network', 'create', '-d', 'overlay', 'back');
    await first.shoal(...isolated);
    await first.shoal(
      ...['service', 'create', '--name', 'client', '--mode', 'global', '--network', 'front'],
      ...['--stop-grace-period', '1s', 'busybox:lab', 'sleep', '1000000'],
    );
    const trace = async (to: string) => {
      const json = await lab
        .host(3)
        .shoal('network', 'trace', '--format', 'json', 'client.h2', to)
        .catch((error) => error);
      return JSON.parse((json as { stdout: string }).stdout) as NetworkTrace;
    };
    const breaksOf = ({ Steps, Ways }: NetworkTrace) =>
      [...Steps, ...Ways.flatMap((way) => [...way.Steps, ...way.Ends.flatMap((end) => end.Steps)])]
        .filter(({ Breaks }) => Breaks)
        .map(({ Node, Text }) => `${Node}: ${Text}`);
    /** Opens one connection from the client to web for each task, and returns which connections were answered. */
    const connects = async () => {
      const { stdout: id } = await second.engine(
        'ps',
        '-q',
        '--filter',
        'label=com.docker.swarm.service.name=client',
      );
      const script = `a=$(nslookup -type=a web. | sed -n 's/^Address: //p' | head -1)
        for i in 1 2 3 4 5 6; do printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 $a 80 | grep -q 200 && echo yes || echo no; done`;
      const { stdout } = await second.engine('exec', id.trim(), 'sh', '-c', script);
      return stdout.trim().split('\n');
    };
    const whole = await waitFor('the way to all three tasks', boundMs, async () => {
      const answer = await trace('web:80');
      return answer.Outcome === 'reached' && answer;
    });
    assert.deepEqual(
      whole.Ways[0]?.Ends.map(({ Node }) => Node).sort(),
      lab.hosts.map(({ name }) => name),
    );
    assert.deepEqual(await connects(), Array(6).fill('yes'));
    // Connections that arrive while a rule is replaced are handled by the next chain.
    await second.whileRepeating(flushed, async () =>
      assert.deepEqual(await connects(), Array(6).fill('yes')),
    );
    assert.equal(
      breaksOf(await trace('web:81')).filter((text) =>
        /no program of the task listens on port 81\/tcp; it listens on 80\/tcp/.test(text),
      ).length,
      3,
    );
    assert.match(JSON.stringify(await trace('web:8080')), /port 8080 is published on the nodes/);
    assert.match(
      JSON.stringify(await trace('hidden:80')),
      /service hidden is on back, but the task is on front/,
    );
    // Removes the interface of one of the three tasks.
    const { stdout: links } = await second.exec(
      'sh',
      '-c',
      "ip -o link | sed -n 's/.*: \\(vx[0-9]*\\):.*/\\1/p'",
    );
    const { stdout: front } = await first.shoal(
      'network',
      'inspect',
      '--format',
      '{{json .Options}}',
      'front',
    );
    const vxlan = `vx${/vxlanid_list":"(\d+)/.exec(front)?.[1]}`;
    assert.ok(links.split('\n').includes(vxlan), links);
    await second.whileRepeating(`ip link delete ${vxlan}`, async () => {
      const gone = Array(2).fill(`h2: the interface ${vxlan} to other hosts is missing`);
      await waitFor('two ways to break', boundMs, async () => {
        const { Outcome, ...seen } = await trace('web:80');
        return Outcome === 'partly' && isDeepStrictEqual(breaksOf({ Outcome, ...seen }), gone);
      });
      await waitFor('connections to go as the trace says', boundMs, async () => {
        // Only one of the three tasks is reachable. A client without an answer retries after a second, and may then reach that
        // task too.
        const reached = (await connects()).filter((one) => one === 'yes').length;
        return reached >= 2 && reached < 6;
      });
    });
    await second.whileRepeating(`${flushed}; nft flush chain inet shoal shoal_pre_again`, async () => {
      const lacking = /^h2: the rules for virtual addresses are missing in the kernel/;
      await waitFor('the rules to be missed', boundMs, async () =>
        lacking.test(breaksOf(await trace('web:80')).join()),
      );
      await waitFor('a trace that says so, and fails', boundMs, () =>
        first.shoal('network', 'trace', 'client.h2', 'web:80').then(
          () => false,
          (error: unknown) => /the connection reaches no task/.test(String(error)),
        ),
      );
    });
    await waitFor('the node to heal it', boundMs, async () => (await trace('web:80')).Outcome === 'reached');
    assert.deepEqual(await connects(), Array(6).fill('yes'));
  });

  it('metrics count each node’s endpoints and its forwarded and dropped traffic', async () => {
    const [first, second] = [lab.host(1), lab.host(2)];
    /** Returns the host's metric values, keyed by name and labels. */
    const scrape = async (host: LabHost) => {
      const { stdout } = await host.exec('curl', '-s', 'http://127.0.0.1:9323/metrics');
      const lines = stdout.split('\n').filter((line) => line !== '' && !line.startsWith('#'));
      return new Map(lines.map((line) => line.split(/ (?=\S+$)/) as [string, string]));
    };
    const value = async (name: string, host = second) => Number((await scrape(host)).get(name));
    const rises = async (name: string, by: number, what: () => Promise<unknown>) => {
      const before = await value(name);
      await what();
      assert.equal((await value(name)) - before, by, name);
    };
    await waitFor(
      'the node to hold all there is',
      boundMs,
      async () => (await value('shoal_network_reconcile_lag_seconds')) === 0,
    );
    // Expects three tasks of `web` and three of `client`. A node that shares a network with `hidden` also counts that service's task.
    // After the previous test's faults, the node may avoid another node's tasks until the self-test of that path passes again.
    await waitFor('six or seven endpoints', boundMs, async () =>
      [6, 7].includes(await value('shoal_network_endpoints')),
    );
    const own = await scrape(second);
    assert.match(own.get('shoal_network_networks') ?? '', /^[23]$/);
    assert.equal(own.get('shoal_network_problems'), '0');
    assert.ok(Number(own.get('shoal_network_programming_seconds_count')) > 0);
    assert.ok(Number(own.get('shoal_network_conntrack_entries_limit')) > 0);
    const convergences = await Promise.all(
      lab.hosts.map((host) => value('shoal_network_convergence_seconds_count', host)),
    );
    assert.ok(
      convergences.some((count) => count > 0),
      convergences.join(),
    );
    await rises('shoal_network_connections_total{to="published_port"}', 5, async () => {
      for (let count = 0; count < 5; count += 1) {
        await lab.script('exec', 'sw', 'curl', '-s', '-m', '5', `http://${second.address}:8080/`);
      }
    });
    const { stdout: id } = await second.engine(
      'ps',
      '-q',
      '--filter',
      'label=com.docker.swarm.service.name=client',
    );
    const ask = `a=$(nslookup -type=a web. | sed -n 's/^Address: //p' | head -1)
      for i in 1 2 3; do printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 5 $a 80 >/dev/null; done`;
    await rises('shoal_network_connections_total{to="virtual_address"}', 3, () =>
      second.engine('exec', id.trim(), 'sh', '-c', ask),
    );
    // Packets from the switch are dropped, because the switch is not a member of the overlay network.
    await rises('shoal_network_drops_total{reason="stranger"}', 4, () =>
      lab.script(
        'exec',
        'sw',
        'bash',
        '-c',
        `for i in 1 2 3 4; do echo x > /dev/udp/${second.address}/4789; done`,
      ),
    );
    const before = await value('shoal_network_drops_total{reason="refused"}');
    await first.shoal('service', 'scale', '--detach', 'hidden=0');
    await first.shoal('service', 'update', '--publish-add', '8090:80', '--detach', 'hidden');
    await waitFor('a published port without a task to refuse', boundMs, async () => {
      await lab
        .script('exec', 'sw', 'curl', '-s', '-m', '1', `http://${second.address}:8090/`)
        .catch(() => {});
      return (await value('shoal_network_drops_total{reason="refused"}')) > before;
    });
  });

  it('a node with --data-plane off shows that setting, and reports no problem', async () => {
    const [first, third] = [lab.host(1), lab.host(3)];
    await third.killShoald('SIGTERM');
    await third.startShoald({ flags: ['--data-plane', 'off'] });
    await waitFor('the node to report it', boundMs, async () => {
      const { stdout } = await first.shoal('node', 'inspect', '--pretty', 'h3');
      return /Data plane:\s+none: shoald runs with --data-plane off\n Problems:\s+none/.test(stdout);
    });
    await assert.rejects(
      first.shoal('network', 'diff', 'h3'),
      /can't query node h3: it has no overlay networks: shoald runs with --data-plane off/,
    );
  });
});
