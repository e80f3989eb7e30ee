import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { withCheckedPipes } from '../../../../manager/volumes/backups/checked-pipes.ts';

const failing = [
  'no_such_dump shop | gzip',
  'echo a | false | cat',
  'echo a | false',
  'false|cat;echo done',
  'cd / && { echo a; exit 3; } | cat',
  '(false | cat) 2>/dev/null',
  '{ false | cat; } | cat',
  'set -e; (echo a; false; echo b) | cat',
  'exec false | cat',
  'false | cat || exit 1',
  'false 2>&1 |\n cat',
  'if true; then false | cat; fi',
  'if false; then :; elif true; then false | cat; fi',
  'for name in a b; do echo $name; false; done | cat',
  'case a in b | a) false | cat ;; esac',
  'case a in (a) false ;; esac | cat',
  'save() { false | cat; }; save',
  'sh <<END | cat\nexit 2\nEND',
  "# it's a comment\nfalse | cat",
  'sh -c "kill -9 \\$\\$" | cat',
  "sh -c 'false | cat'",
  'env sh -c "false \\"a\\" | cat"',
  `false "\${X:-it's}" | cat`,
  'X=1 /bin/sh -ec "echo $HOME | false | cat" | cat',
  `exec bash -c 'sh -c "false | cat"'`,
];
const working = [
  'echo a | tr a b | cat',
  'cat | tr a-z A-Z',
  'yes | head -n 2',
  `echo 'a|b' "c | d" e\\|f | cat`,
  'echo "it\'s" | cat',
  'false || echo a | cat',
  'X=1 env | grep ^X=',
  'echo a >| /dev/null | cat',
  // biome-ignore lint/suspicious/noTemplateCurlyInString: this is the shell's syntax
  'echo $((1 | 2)) ${X:-a|b} "$(false | echo ")")" `echo a | cat` | cat',
  'case b in a | b) echo a | cat ;; *) echo c ;; esac | cat',
  'if false | grep -q a; then echo a; else echo b | cat; fi',
  'until false | cat; do :; done; echo a',
  'echo a b | while read -r x y; do echo $y | cat; done | cat',
  "cat <<'END' | cat\nit's a | b\nEND\necho c | cat",
  'echo if done } | cat # a | b',
  'echo a \\\n | cat',
  '! echo a | grep b',
  'if true; then { echo a; } fi | cat',
  `sh -c 'echo "$1" | cat' sh a | cat`,
  `sh -c "echo '$HOME | a' | cat"`,
  'sh -c "echo \\"a | b\\""',
];

describe('the pipes of dump and load commands', () => {
  for (const shell of [['dash'], ['busybox', 'sh'], ['bash', '--posix']]) {
    describe(`in ${shell[0]}`, () => {
      function run(command: string) {
        const args = [...shell.slice(1), '-c', command];
        const { status, stdout, stderr } = spawnSync(shell[0]!, args, { input: 'rows', encoding: 'utf8' });
        return { status, stdout, stderr };
      }
      before(function () {
        if (run('true').status !== 0) this.skip();
      });

      it('a failed part fails the command', () => {
        for (const command of failing) assert.equal(run(withCheckedPipes(command)).status, 1, command);
        assert.match(run(withCheckedPipes('(exit 7) | cat')).stderr, /part of the pipe exited with status 7/);
      });

      it('a command that works has the same output as before', () => {
        for (const command of working) {
          const { status, stdout } = run(withCheckedPipes(command));
          assert.deepEqual([status, stdout], [0, run(command).stdout], command);
        }
      });
    });
  }

  it('leaves a command without a pipe as it is', () => {
    for (const command of [`psql -U su -c "select 'a' || 'b' | 1"`, 'a || b', '[[ $a =~ (b|c) ]] && d'])
      assert.equal(withCheckedPipes(command), command);
  });
});
