/** Tests shoald on a socket that the service manager opened. A small program acts as service manager and restarts the daemon. */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import http from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { inheritedSockets } from '../../../manager/api/inherited-sockets.ts';

const serviceManager = `
import os, signal, socket, sys
listener = socket.socket(socket.AF_UNIX)
listener.bind(sys.argv[1])
listener.listen()
while True:
    process = os.fork()
    if process == 0:
        os.dup2(listener.fileno(), 3)
        os.set_inheritable(3, True)
        os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS='1')
        os.execvp(sys.argv[2], sys.argv[2:])
    print(process, flush=True)
    os.waitpid(process, 0)
`;

describe('shoald: a socket passed by the service manager', () => {
  it('is used only by the process that systemd names', () => {
    assert.equal(inheritedSockets({ LISTEN_PID: '7', LISTEN_FDS: '1' }, 8).size, 0);
    assert.equal(inheritedSockets({}, 7).size, 0);
  });

  describe('while the daemon restarts', () => {
    let folder: string;
    let manager: ChildProcess;
    let shoald = 0;
    const socketPath = () => join(folder, 'api.sock');
    before(() => {
      folder = mkdtempSync(join(tmpdir(), 'shoal-activation-'));
    });
    after(() => {
      manager?.kill();
      if (shoald) process.kill(shoald);
      rmSync(folder, { recursive: true });
    });

    const version = () =>
      new Promise<number>((resolve, reject) => {
        http
          .get({ socketPath: socketPath(), path: '/version', agent: false }, (response) => {
            response.resume().once('end', () => resolve(response.statusCode ?? 0));
          })
          .once('error', reject);
      });

    it('queues requests until the new daemon answers them', async () => {
      const flags = ['--data-dir', join(folder, 'data'), '--host', `unix://${socketPath()}`];
      const others = ['--engine', 'simulated', '--metrics-addr', '', '--log-level', 'error'];
      const program = [process.execPath, 'dist/cli/shoald.js', ...flags, ...others];
      manager = spawn('python3', ['-c', serviceManager, socketPath(), ...program], {
        stdio: ['ignore', 'pipe', 'inherit'],
      });
      const started = createInterface({ input: manager.stdout! })[Symbol.asyncIterator]();
      const next = async () => Number((await started.next()).value);
      shoald = await next();
      assert.equal(await version(), 200);
      process.kill(shoald, 'SIGTERM');
      shoald = await next();
      assert.equal(await version(), 200);
      assert.ok(existsSync(socketPath()));
    });
  });
});
