/** Measures the heap of a daemon from outside, through Node's inspector on loopback. */
import { on, once } from 'node:events';
import { appendFileSync, writeFileSync } from 'node:fs';
import { WebSocket } from 'ws';

/** The environment in which a daemon opens the inspector and logs its address. */
export const inspectorEnv = { NODE_OPTIONS: '--inspect=127.0.0.1:0' };

export class Inspector {
  readonly #url: string;

  constructor(log: string) {
    const url = /ws:\/\/127\.0\.0\.1:\S+/.exec(log)?.[0];
    if (url === undefined) throw new Error(`the daemon has not opened the inspector: ${log}`);
    this.#url = url;
  }

  /** MB in use after a full garbage collection: V8's heap, and the buffers outside of it. */
  async memory(): Promise<{ heap: number; buffers: number }> {
    // The second collection frees what the first collection's finalizers have released.
    for (let round = 0; round < 2; round += 1) await this.#call('HeapProfiler.collectGarbage');
    const { result } = await this.#call('Runtime.evaluate', {
      expression: 'process.memoryUsage()',
      returnByValue: true,
    });
    const { heapUsed, arrayBuffers } = (result as { value: NodeJS.MemoryUsage }).value;
    return { heap: heapUsed / 2 ** 20, buffers: arrayBuffers / 2 ** 20 };
  }

  /** Writes a heap snapshot, for comparison in Chrome's developer tools. */
  async saveHeap(path: string): Promise<void> {
    writeFileSync(path, '');
    await this.#call('HeapProfiler.takeHeapSnapshot', {}, (chunk) => appendFileSync(path, chunk));
  }

  /** Each call has its own connection, so that the daemon keeps nothing for the inspector in between. */
  async #call(method: string, params = {}, onChunk?: (chunk: string) => void): Promise<{ result?: unknown }> {
    const socket = new WebSocket(this.#url);
    await once(socket, 'open');
    socket.send(JSON.stringify({ id: 1, method, params }));
    for await (const [data] of on(socket, 'message', { close: ['close'] })) {
      const message = JSON.parse(String(data));
      if (message.params?.chunk) onChunk?.(message.params.chunk);
      if (message.id !== 1) continue;
      socket.close();
      await once(socket, 'close');
      if (message.error) throw new Error(`${method}: ${message.error.message}`);
      return message.result;
    }
    throw new Error(`${method}: the daemon closed the inspector's connection`);
  }
}
