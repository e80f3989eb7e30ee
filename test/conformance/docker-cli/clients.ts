/** Runs a command line with the docker CLI 28 and with `shoal`. `shoal` runs inside this process, which is faster than starting it. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { makeProgram } from '../../../cli/commands/commands.ts';
import { exitStatusOf } from '../../../cli/commands/program.ts';
import { printError } from '../../../cli/output/output.ts';
import { takeSwitchValues } from '../../../cli/usage-error.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';

/** deploy/newer-engine.sh unpacks this docker CLI. */
export const dockerProgram = join(process.cwd(), 'deploy', 'engine', 'usr', 'bin', 'docker');

export interface ClientOutput {
  readonly status: number;
  readonly stdout: string;
  readonly stderr: string;
}

/** Runs the docker CLI, isolated from the settings of the user who runs the tests. */
export function runDocker(socket: string, args: readonly string[]): Promise<ClientOutput> {
  const env = { ...process.env, DOCKER_HOST: `unix://${socket}`, DOCKER_CONFIG: `${socket}.settings` };
  return new Promise((resolve) => {
    execFile(dockerProgram, args, { env, maxBuffer: 2 ** 24 }, (error, stdout, stderr) => {
      const status = error === null ? 0 : typeof error.code === 'number' ? error.code : -1;
      resolve({ status, stdout, stderr });
    });
  });
}

let previous: Promise<unknown> = Promise.resolve();

/** Runs our client. Calls must not overlap, because the client writes to this process's streams. */
export function runShoal(socket: string, args: readonly string[]): Promise<ClientOutput> {
  const run = previous.then(() => runOnce(socket, args));
  previous = run;
  return run;
}

async function runOnce(socket: string, args: readonly string[]): Promise<ClientOutput> {
  const written = { stdout: '', stderr: '' };
  const { stdout, stderr } = process;
  const before = [stdout.write, stderr.write] as const;
  const keep = (stream: keyof typeof written) => (text: string | Uint8Array) => {
    written[stream] += text.toString();
    return true;
  };
  stdout.write = keep('stdout');
  stderr.write = keep('stderr');
  let status = 0;
  try {
    const program = makeProgram();
    const words = takeSwitchValues(program, ['-H', `unix://${socket}`, ...args]);
    await program.parseAsync(words, { from: 'user' });
  } catch (error) {
    printError(messageOf(error));
    status = exitStatusOf(error);
  } finally {
    [stdout.write, stderr.write] = before;
  }
  return { status, ...written };
}
