/** A fake container engine for API tests, which listens on a socket and sends the responses that a test defines. */
import fs from 'node:fs';
import http from 'node:http';
import net from 'node:net';
import os from 'node:os';
import path from 'node:path';

/** A server that listens on a unix socket in its own directory. */
export class FakeEngine {
  readonly socketPath: string;
  readonly #folder: string;
  readonly #server: net.Server;
  readonly #open = new Set<net.Socket>();

  private constructor(server: net.Server) {
    this.#folder = fs.mkdtempSync(path.join(os.tmpdir(), 'shoal-engine-'));
    this.socketPath = path.join(this.#folder, 'docker.sock');
    this.#server = server;
    server.on('connection', (socket) => {
      this.#open.add(socket);
      socket.on('close', () => this.#open.delete(socket));
    });
  }

  /** Starts an engine that answers HTTP requests with `respond`. */
  static async http(respond: http.RequestListener): Promise<FakeEngine> {
    return FakeEngine.#start(http.createServer(respond));
  }

  /** Starts an engine that passes each raw connection to the test. */
  static async raw(admit: (socket: net.Socket) => void): Promise<FakeEngine> {
    return FakeEngine.#start(net.createServer({ allowHalfOpen: true }, admit));
  }

  static async #start(server: net.Server): Promise<FakeEngine> {
    const engine = new FakeEngine(server);
    await new Promise<void>((resolve) => server.listen(engine.socketPath, resolve));
    return engine;
  }

  /** The number of open connections. */
  get connections(): number {
    return this.#open.size;
  }

  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    for (const socket of this.#open) socket.destroy();
    await closed;
    fs.rmSync(this.#folder, { recursive: true, force: true });
  }
}
