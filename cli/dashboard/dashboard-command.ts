/** shoal dashboard: serves the dashboard from the client and opens it in a browser. */
import { spawn } from 'node:child_process';
import type { Command } from 'commander';
import type { Context } from '../client/command-context.ts';
import { print, printNote } from '../output/output.ts';
import { UsageError } from '../usage-error.ts';

export function addDashboardCommand(program: Command, context: Context): void {
  program
    .command('dashboard')
    .description('show and manage the cluster in a web browser')
    .option('-p, --port <port>', 'port on 127.0.0.1 (default: any free port)')
    .option('--no-open', 'print the link without opening a browser')
    .action(async ({ port = '0', open }: { port?: string; open: boolean }) => {
      if (!/^\d+$/.test(port) || Number(port) > 65_535)
        throw new UsageError(`--port "${port}" is not a port: write a number up to 65535`);
      const client = context.client();
      // Send one request first, so that errors appear in the terminal instead of later in the page.
      (await client.open('GET', '/swarm/overview')).destroy();
      const { LocalServer } = await import('./local-server.ts');
      const server = new LocalServer(client, await client.identity());
      await client.announce();
      await server.listen(Number(port));
      const link = server.newLink();
      print(link);
      printNote('The link works once. Press Enter for another one, or Ctrl-C to stop the dashboard.');
      if (open) openBrowser(link);
      process.stdin.on('data', () => print(server.newLink())).on('error', () => {});
    });
}

/** Returns the command that opens a link in a browser, or an empty list when there is no such command. */
export function browserCommand(
  platform: string,
  { BROWSER, DISPLAY, WAYLAND_DISPLAY }: NodeJS.ProcessEnv,
): string[] {
  if (BROWSER) return [BROWSER];
  // Unlike `start`, this needs no shell, which would interpret characters of the link.
  if (platform === 'win32') return ['rundll32', 'url.dll,FileProtocolHandler'];
  if (platform === 'darwin') return ['open'];
  // Without a display, xdg-open would consume the one-time link in a text browser.
  return DISPLAY || WAYLAND_DISPLAY ? ['xdg-open'] : [];
}

function openBrowser(link: string): void {
  const [program, ...words] = browserCommand(process.platform, process.env);
  const { port } = new URL(link);
  const hint = () =>
    printNote(
      `Open the link in a browser. From another machine, first run: ssh -L ${port}:127.0.0.1:${port} THIS_HOST`,
    );
  if (!program) hint();
  else
    spawn(program, [...words, link], { stdio: 'ignore', detached: true })
      .once('error', hint)
      .once('exit', (status) => status && hint());
}
