/** Fails a quick test file that starts a process or opens a socket. Mocha loads this module with `--require`. */
import childProcess from 'node:child_process';
import dgram from 'node:dgram';
import { syncBuiltinESMExports } from 'node:module';
import net from 'node:net';

/** All other ways to start a process or to open a socket call one of these methods. */
const forbidden: readonly (readonly [owner: object, methods: readonly string[], action: string])[] = [
  [childProcess.ChildProcess.prototype, ['spawn'], 'started a process'],
  [childProcess, ['spawnSync', 'execSync', 'execFileSync'], 'started a process'],
  [net.Server.prototype, ['listen'], 'opened a socket'],
  [net.Socket.prototype, ['connect'], 'opened a socket'],
  [dgram.Socket.prototype, ['bind'], 'opened a socket'],
];

/**
 * Makes the forbidden methods throw, and returns a function that restores them. That function rethrows the first error, because the code under test may
 * have caught it.
 */
export function forbidProcessesAndSockets(file: string): () => void {
  let first: Error | undefined;
  const originals = forbidden.flatMap(([owner, methods, action]) =>
    methods.map((method) => {
      const original = Reflect.get(owner, method);
      Reflect.set(owner, method, () => {
        first ??= new Error(
          `${file} ${action}, which a quick test may not do: use a fake, or list the file in test/quick/selection.ts`,
        );
        throw first;
      });
      return { owner, method, original };
    }),
  );
  syncBuiltinESMExports();
  return () => {
    for (const { owner, method, original } of originals) Reflect.set(owner, method, original);
    syncBuiltinESMExports();
    if (first) throw first;
  };
}

let endGuard: () => void;

/** In its parallel mode, Mocha runs these hooks once for each file. */
export const mochaHooks: Mocha.RootHookObject = {
  beforeAll(this: Mocha.Context) {
    endGuard = forbidProcessesAndSockets(this.test?.parent?.suites[0]?.file ?? 'a test file');
  },
  afterAll: () => endGuard(),
};
