/** Connects xterm.js to a command in a task. */
import { FitAddon } from '@xterm/addon-fit';
import { Terminal } from '@xterm/xterm';
import { call, urlOf } from '../data/api.ts';

interface Options {
  readonly element: HTMLElement;
  readonly screenReaderMode: boolean;
  /** Aborting this signal disconnects and removes the terminal. */
  readonly signal: AbortSignal;
  /** Moves the focus out of the terminal. This needs its own key, because the terminal captures Tab. */
  readonly onLeave: () => void;
}

/** Runs the command, and resolves with a message that says how it ended. */
export async function runInTerminal(
  taskId: string,
  Cmd: readonly string[],
  options: Options,
): Promise<string> {
  const streams = { Tty: true, AttachStdin: true, AttachStdout: true, AttachStderr: true };
  const { Id } = await call<{ Id: string }>('POST', `/tasks/${taskId}/exec`, { Cmd, ...streams });
  options.signal.throwIfAborted();
  const terminal = openTerminal(options);
  const socket = new WebSocket(urlOf(`/exec/${Id}/ws`).replace(/^http/, 'ws'));
  socket.binaryType = 'arraybuffer';
  options.signal.addEventListener('abort', () => socket.close());
  // Resizing fails when the command has ended.
  const resize = () =>
    call('POST', `/exec/${Id}/resize?h=${terminal.rows}&w=${terminal.cols}`).catch(() => {});
  terminal.onResize(resize);
  terminal.onData((text) => socket.readyState === WebSocket.OPEN && socket.send(text));
  let error = '';
  socket.addEventListener('open', () => terminal.focus());
  socket.addEventListener('message', ({ data }: MessageEvent<string | ArrayBuffer>) => {
    if (typeof data === 'string') error = data;
    else if (data.byteLength === 0) void resize();
    else terminal.write(new Uint8Array(data));
  });
  await new Promise((resolve) => socket.addEventListener('close', resolve));
  if (error) return error;
  const { ExitCode } = await call<{ ExitCode: number | null }>('GET', `/exec/${Id}/json`);
  return ExitCode === null
    ? 'The connection to the command was closed.'
    : `The command exited with status ${ExitCode}.`;
}

function openTerminal({ element, screenReaderMode, signal, onLeave }: Options): Terminal {
  const { fontFamily } = getComputedStyle(element);
  const terminal = new Terminal({ screenReaderMode, fontFamily, fontSize: 13 });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(element);
  terminal.attachCustomKeyEventHandler(({ key, shiftKey }) => {
    if (key !== 'Escape' || !shiftKey) return true;
    onLeave();
    return false;
  });
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(element);
  signal.addEventListener('abort', () => {
    observer.disconnect();
    terminal.dispose();
  });
  return terminal;
}
