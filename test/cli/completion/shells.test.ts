/** Completion in real shells, with a real daemon. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { scripts } from '../../../cli/completion/shell-scripts.ts';
import { TestDaemon } from '../clusters/daemon.ts';

describe('completion in shells', function () {
  this.timeout(120_000);
  let daemon: TestDaemon;

  before(async () => {
    daemon = await TestDaemon.start('one');
    await daemon.out('swarm', 'init', '--advertise-addr', daemon.address);
    await daemon.out('service', 'create', '--detach', '--name', 'web', 'web:1');
    const shoal = `#!/bin/sh\nexec "${process.execPath}" "${resolve('dist/cli/shoal.js')}" "$@"\n`;
    writeFileSync(join(daemon.folder, 'shoal'), shoal, { mode: 0o755 });
    writeFileSync(join(daemon.folder, '_shoal'), scripts.zsh);
    writeFileSync(join(daemon.folder, 'compose.yml'), '');
  });
  after(() => daemon?.destroy());

  function run(program: string, words: string[], input = ''): string {
    const { folder } = daemon;
    const env = { PATH: `${folder}:${process.env.PATH}`, HOME: folder, TERM: 'vt100' };
    return execFileSync(program, words, { cwd: folder, env, input, encoding: 'utf8', timeout: 60_000 });
  }

  /** Types the line and Tab in a terminal, then makes the shell print the line's last word instead of running the line. */
  const byTab = (shell: string, setUp: string) => (line: string) => {
    const toStartOfLine = '\x01';
    const keys = `${setUp}\n${line}\t${toStartOfLine}: \necho "last"=$_; exit\n`;
    return /last=(\S*)/.exec(run('script', ['-qc', shell, '/dev/null'], keys))?.[1];
  };
  const compinit = 'autoload compinit; compinit -u';
  const shells = {
    bash: byTab('bash --norc', 'source <(shoal completion bash)'),
    zsh: byTab('zsh -f', `${compinit}; source <(shoal completion zsh)`),
    'zsh with the file of the package': byTab('zsh -f', `fpath+=$PWD; ${compinit}`),
    fish: (line: string) =>
      run('fish', ['-c', `shoal completion fish | source; complete -C '${line}'`]).trim(),
  };

  for (const [name, complete] of Object.entries(shells)) {
    it(`${name} completes commands, flags, names and paths`, function () {
      if (spawnSync(name.split(' ')[0]!, ['--version']).error) this.skip();
      assert.equal(complete('shoal service sca'), 'scale');
      assert.equal(complete('shoal service update --replicas=2 --env-a'), '--env-add');
      assert.equal(complete(`shoal -H unix://${daemon.socket} service update --env-add A="b c" `), 'web');
      assert.equal(complete('shoal stack deploy -c compo'), 'compose.yml');
    });
  }
});
