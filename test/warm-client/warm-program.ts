/** Runs the `shoal` program once for each command line that warm-client.ts sends, without loading its modules again. */
import { globalAgent } from 'node:http';
import { Readable } from 'node:stream';
import { type CommandLine, endMark } from './warm-client.ts';

let runs = 0;

process.on('message', ({ args, env, cwd = '.' }: CommandLine) => {
  process.chdir(cwd);
  process.argv = [process.execPath, 'shoal', ...args];
  for (const name of Object.keys(process.env)) delete process.env[name];
  Object.assign(process.env, env);
  // Give each command its own stdin. If a command closed descriptor 0, Node would abort when a later socket reused that descriptor.
  Object.defineProperty(process, 'stdin', { value: Readable.from([]), configurable: true });
  // A command counts as finished only when nothing keeps the event loop alive, so a leaked handle still fails the test.
  process.channel?.unref();
  process.once('beforeExit', () => {
    process.channel?.ref();
    globalAgent.destroy();
    process.removeAllListeners('SIGINT');
    process.stdout.removeAllListeners('error');
    process.stdout.write(`${endMark}${process.exitCode ?? 0}\n`);
    process.stderr.write(`${endMark}\n`);
    process.exitCode = 0;
  });
  void import(`../../cli/shoal-program.js?${runs++}`);
});
