/**
 * `npm run demo` shows what Shoal does. Five daemons share this machine's engine and form a cluster of three managers and two workers. A stack is
 * deployed and scaled, the leader and a worker are killed, and a service is updated.
 *
 * In: flags. Out: text and a live picture in the terminal. The demo stops everything that it started, unless --keep is given. It uses the cluster
 * through the API, like any other client.
 */
import { parseArgs } from 'node:util';
import { messageOf } from '../proto/runtime/errors.ts';
import { Cluster } from './demo/cluster.ts';
import { type DemoEngine, findEngine, simulatedEngine } from './demo/machine.ts';
import { runScenario } from './demo/scenario.ts';
import { Screen } from './demo/screen.ts';

const help = `usage: npm run demo -- [--simulate] [--keep] [--down]

  --simulate   simulate the containers: needs no root and no engine
  --keep       leave the cluster running, and print what to try next
  --down       take down a cluster that --keep left running
`;

async function main(): Promise<void> {
  const { values: flags } = parseArgs({
    options: {
      simulate: { type: 'boolean', default: false },
      keep: { type: 'boolean', default: false },
      down: { type: 'boolean', default: false },
      help: { type: 'boolean', short: 'h', default: false },
    },
  });
  if (flags.help) return void process.stdout.write(help);
  const screen = new Screen(process.stdout);
  await Cluster.takeDown();
  if (flags.down) return screen.line('The demo is down.');
  const engine: DemoEngine = flags.simulate ? simulatedEngine() : await findEngine(screen);
  const cluster = new Cluster(engine);
  let interrupted = false;
  const interrupt = (): void => {
    if (interrupted) return;
    interrupted = true;
    screen.line('\nInterrupted: taking the cluster down.');
    void Cluster.takeDown().finally(() => process.exit(130));
  };
  process.on('SIGINT', interrupt);
  process.on('SIGTERM', interrupt);
  let failed = false;
  try {
    await runScenario(cluster, screen);
  } catch (error) {
    if (interrupted) return;
    failed = true;
    screen.fail(messageOf(error));
    screen.line(await cluster.logTails());
  }
  if (flags.keep && !failed) {
    screen.line(cluster.whatToTry());
  } else {
    await screen.step('take all of it down', () => Cluster.takeDown());
  }
  process.exitCode = failed ? 1 : 0;
}

try {
  await main();
} catch (error) {
  process.stderr.write(`${messageOf(error)}\n`);
  process.exitCode = 1;
}
