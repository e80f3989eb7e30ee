/** Opens connections of every kind to and from tasks on h5, and others beside them, and reports which of them have ended. */
import { spawn } from 'node:child_process';
import { idleSockets } from '../clients/idle-sockets.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';

const { port, command, inContainer } = idleSockets;

/** The connections, as the surviving side names them, that must end when the tasks of h5 are replaced. */
export const lostConnections = [
  'direct',
  'from-lost-task',
  'outside-sending',
  'published',
  'replaced-worker',
  'route',
  'standalone',
  'through-lost-node',
  'virtual',
];
/** The connection to a task that waits for h5. */
export const waitingConnection = 'waiting';
const unrelatedConnections = ['near', 'near-outside-sending', 'near-route'];

export class HeldConnections {
  readonly #lab: Lab;
  #outsideLog = '';

  constructor(lab: Lab) {
    this.#lab = lab;
  }

  /** The server `far` and the client `caller` run on h5, and only `far` can run elsewhere. The server `near` runs on h4. */
  async open(): Promise<void> {
    const lab = this.#lab;
    const [h1, h2, h5] = [lab.host(1), lab.host(2), lab.host(5)];
    const create = (name: string, constraint: string, flags: string[], ...connections: string[]) =>
      h1.shoal(
        ...['service', 'create', '--name', name, '--network', 'app', '--constraint', constraint],
        ...['--label', 'shoal.partition=never', ...flags, ...inContainer, ...connections],
      );
    const exposed = (name: string, published: number) => [
      ...['--publish', `${published}:${port}`, '--label', `shoal.route=${name}.lab.test=${port}`],
    ];
    await lab.allow(80);
    await h1.shoal('network', 'create', '--driver', 'overlay', '--attachable', 'app');
    await h1.shoal('node', 'update', '--label-add', 'far=yes', 'h5');
    const ofTask = ['virtual=far', 'direct=tasks.far', 'near=near', 'waiting=waiting'].map(
      (one) => `${one}:${port}`,
    );
    await Promise.all([
      create('far', 'node.labels.far==yes', exposed('far', 8081)),
      create('waiting', 'node.hostname==h5', []),
      create('caller', 'node.hostname==h5', [], `from-lost-task=near:${port}`),
      create('client', 'node.hostname==h1', [], ...ofTask, `published=${h1.address}:8081`),
      h2.docker(
        'run',
        '--detach',
        '--name',
        'standalone',
        '--network',
        'app',
        ...inContainer,
        `standalone=far:${port}`,
      ),
    ]);
    await h1.shoal('node', 'update', '--label-add', 'far=yes', 'h3');
    this.#openOutside(`replaced-worker=${h1.address}:80=far.lab.test`);
    await this.#awaitOpen(['replaced-worker']);
    // The new route makes HAProxy replace its worker.
    await create('near', 'node.hostname==h4', exposed('near', 8082));
    this.#openOutside(
      `outside-sending=${h2.address}:8081`,
      `near-outside-sending=${h2.address}:8082`,
      `near-route=${h1.address}:80=near.lab.test`,
      `through-lost-node=${h5.address}:8082`,
    );
    await this.#awaitOpen(['near-route']);
    this.#openOutside(`route=${h1.address}:80=far.lab.test`);
    await this.#awaitOpen([...lostConnections, waitingConnection, ...unrelatedConnections]);
  }

  /** The names of the connections that a surviving program has seen end, sorted. */
  ended(): Promise<string[]> {
    return this.#named('ended');
  }

  /** The program ends with the lab's switch. */
  #openOutside(...connections: string[]): void {
    const { scriptPath, environment: env } = this.#lab;
    const child = spawn(scriptPath, ['exec', 'sw', ...command, ...connections], { env });
    child.stdout.on('data', (text: Buffer) => (this.#outsideLog += text));
  }

  #awaitOpen(names: readonly string[]): Promise<true> {
    return waitFor('the connections to open', 60_000, async () => {
      const open = await this.#named('open');
      const missing = names.filter((name) => !open.includes(name));
      if (missing.length > 0) throw new Error(`not open: ${missing.join(', ')}`);
      return true;
    });
  }

  async #named(event: 'open' | 'ended'): Promise<string[]> {
    const lab = this.#lab;
    const logs = await Promise.all([
      logOf(lab.host(1), 'client'),
      logOf(lab.host(2), 'standalone'),
      logOf(lab.host(4), 'near'),
    ]);
    const lines = [this.#outsideLog, ...logs].join('\n').matchAll(new RegExp(`^${event} (.+)`, 'gm'));
    return [...new Set([...lines].map(([, name]) => name!))].sort();
  }
}

async function logOf(host: LabHost, name: string): Promise<string> {
  const id = (await host.engine('ps', '--quiet', '--filter', `name=^${name}`)).stdout.trim();
  return id && (await host.engine('logs', id)).stdout;
}
