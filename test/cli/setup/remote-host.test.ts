/** Runs setup's commands through real login shells. A stand-in for ssh starts the shell that the host's name gives, as sshd would. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { parseSshHost } from '../../../cli/client/ssh-connection.ts';
import { realClock } from '../../../cli/runtime.ts';
import { Fleet } from '../../../cli/setup/fleet.ts';
import { shell, uploadCommand } from '../../../cli/setup/programs/programs.ts';
import { RemoteHost } from '../../../cli/setup/remote-host.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { waitFor } from '../../agent/wait.ts';
import { runProgram } from '../clusters/daemon.ts';

const password = `it's a "secret" \\n $HOME!`;
const noise = `echo ready; echo user other; /bin/sh -c 'echo warning >&2'; printf "no line break"; umask 077`;

describe('the connection of shoal setup to a host', function () {
  this.timeout(60_000);
  const path = process.env.PATH;
  let folder: string;
  let hosts: RemoteHost[] = [];

  function write(file: string, text: string): void {
    mkdirSync(dirname(join(folder, file)), { recursive: true });
    writeFileSync(join(folder, file), `${text}\n`, { mode: 0o755 });
  }
  function hostWith(loginShell: string): RemoteHost {
    const url = `ssh://admin@${loginShell}`;
    hosts.push(new RemoteHost(url, parseSshHost(url)!, join(folder, 'socket')));
    return hosts.at(-1)!;
  }
  const setup = (host: string) =>
    runProgram('shoal', ['setup', '--dry-run', host], { env: { HOME: folder, DOCKER_CONFIG: folder } });

  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-login-'));
    write(
      'ssh',
      `#!/bin/sh
      shift $(($# - 2)); touch ${folder}/socket
      exec env -i HOME=${folder} PATH="$PATH" BASH_ENV=${folder}/.bashrc "\${1#*@}" -c "$2"`,
    );
    write('id', '#!/bin/sh\necho 1000');
    write('password', password);
    // Like sudo-rs, this reads more than the password's line.
    write(
      'sudo',
      `#!/bin/sh
      [ "$2" = -S ] || { echo 'sudo: a password is required' >&2; exit 1; }
      given=$(dd bs=8192 count=1 2>/dev/null | head -n 1); [ "$given" = "$(cat ${folder}/password)" ] || { echo 'Sorry, try again.' >&2; exit 1; }
      shift 4; exec "$@"`,
    );
    process.env.PATH = `${folder}:${path}`;
  });
  afterEach(() => {
    for (const host of hosts) host.close();
    hosts = [];
    process.env.PATH = path;
    rmSync(folder, { recursive: true, force: true });
  });

  const startUpFiles = {
    dash: ['.profile', ''],
    bash: ['.bashrc', `${noise}; PATH=$HOME; sudo() { exit 9; }; set -u`],
    zsh: ['.zshenv', `${noise}; PATH=$HOME; alias sudo=false sh=false; setopt rc_quotes`],
    fish: ['.config/fish/config.fish', `${noise}; set -x PATH $HOME; function sudo; false; end`],
    tcsh: ['.tcshrc', `${noise}; setenv PATH $HOME; alias sudo false; set backslash_quote`],
  } as const;
  for (const [loginShell, [file, text]] of Object.entries(startUpFiles))
    it(`passes words, input, output and failures through ${loginShell} and sudo`, async function () {
      if (spawnSync(loginShell, ['--version']).error) this.skip();
      write(file, text);
      const host = hostWith(loginShell);
      assert.equal(await host.connect(realClock), 'sudo');
      assert.match((await host.trySudo('wrong'))!, /Sorry, try again/);
      assert.equal(await host.trySudo(password), undefined);
      const words = [`it's`, 'a\\nb\\\\', `$HOME \${x} \`id\` !! é`, 'two\nlines', '', '%s'];
      assert.equal(
        await host.run(shell('words', 'printf "<%s>" "$@"; umask', ...words)),
        `<${words.join('><')}>0022`,
      );
      await assert.rejects(host.run(shell('fails', 'echo out; echo error >&2; exit 3')), {
        message: 'out\nerror',
      });
      await assert.rejects(host.run(shell('fails', 'exit 3')), { message: 'a command ended with status 3' });

      const bytes = randomBytes(300_000);
      const { name, words: upload } = uploadCommand(createHash('sha256').update(bytes).digest('hex'));
      const command = { name, words: upload.with(-2, join(folder, 'cache')) };
      await assert.rejects(host.run(command, [bytes.subarray(1)]), /arrived damaged/);
      await host.run(command, [bytes]);
      assert.deepEqual(readFileSync(join(folder, 'cache/shoal.deb')), bytes);
    });

  it('does not take the success of a login shell for that of the command', async () => {
    write('careless', '#!/bin/sh\necho "syntax error" >&2');
    await assert.rejects(
      hostWith('careless').run(shell('step', 'true')),
      /^.*syntax error\n.* without running the command$/,
    );
    write('wrapping', '#!/bin/sh\nsh "$@"; true');
    await assert.rejects(hostWith('wrapping').run(shell('step', 'exit 4')), /status 4/);
  });

  it('names MaxSessions if a step needs its own login, and that fails', async () => {
    write('full', "#!/bin/sh\necho 'session request failed: Session open refused by peer' >&2; exit 255");
    await assert.rejects(hostWith('full').run(shell('step', 'true')), /by peer\n.*set MaxSessions to 4/);
  });

  it('waits and starts a step again if the host refuses the connection for its own login', async () => {
    const refusal = 'Session open refused by peer\nssh: connect to host h port 22: Connection refused';
    write('limited', `#!/bin/sh\n[ -e ${folder}/limit ] || exec sh "$@"\necho '${refusal}' >&2; exit 255`);
    let endsLimit = true;
    const after: Clock['after'] = (ms, action) => {
      if (ms <= 30_000) return realClock.after(ms, action);
      if (endsLimit) rmSync(join(folder, 'limit'));
      return realClock.after(0, action);
    };
    const host = hostWith('limited');
    await host.connect({ ...realClock, after });
    write('limit', '');
    assert.equal(await host.run(shell('step', 'cat'), [Buffer.from('input')]), 'input');
    write('limit', '');
    await (await host.hold(shell('step', 'echo ready; cat')))();
    write('limit', '');
    endsLimit = false;
    await assert.rejects(host.run(shell('step', 'true')), /Connection refused\n.*set MaxSessions to 4/);
  });

  it('names the start-up files if they keep the command from running', async () => {
    write('.bashrc', 'exec dash');
    const hurried: Clock = { ...realClock, after: (_ms, action) => realClock.after(1, action) };
    await assert.rejects(hostWith('bash').connect(hurried), /ran no command within 45 s.*~\/.bashrc/);
  });

  it('shows what a long step waits for', async () => {
    const host = hostWith('dash');
    const hurried: Clock = { ...realClock, after: (_ms, action) => realClock.after(20, action) };
    const script = `echo shoal-setup-activity waiting for a lock; until [ -e ${folder}/free ]; do sleep 0.05; done; echo done`;
    const { write: original } = process.stdout;
    let shown = '';
    process.stdout.write = (text) => {
      shown += text;
      return true;
    };
    try {
      const step = new Fleet([host], hurried, () => assert.fail()).step('dash', 'installing', () =>
        host.run(shell('step', script)),
      );
      await waitFor(() => /^dash: \[\w+\] waiting for a lock$/m.test(shown), 30_000, 'the progress').finally(
        () => write('free', ''),
      );
      assert.equal(await step, 'done');
    } finally {
      process.stdout.write = original;
    }
  });

  it('shows why a host refuses root, and why sudo refuses a user', async () => {
    write(
      'cloud',
      `#!/bin/sh\necho 'Please login as the user "debian" rather than the user "root".'; echo; exit 142`,
    );
    assert.match(
      (await setup('root@cloud')).stderr,
      /cloud: Please login as the user "debian" .*\n +To log in as another user/,
    );
    write('sudo', "#!/bin/sh\necho 'sudo: sorry, you must have a tty to run sudo' >&2; exit 1");
    const { status, stderr } = await setup('admin@dash');
    assert.match(stderr, /dash: sudo: sorry, you must have a tty to run sudo\n.*"Defaults requiretty"/);
    assert.equal(status, 1);
  });
});
