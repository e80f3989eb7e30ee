/**
 * A program that inserts numbered rows into PostgreSQL through the published port of each address, and prints every acknowledged number with the time.
 * A connection stays open while it hangs, so that it also receives an acknowledgement that an old primary gives late.
 * Each tenth number also goes into a file of its own.
 */
import { connect } from 'node:net';

const pauseMs = 100;
/** After this time without an answer, another connection is opened. */
const patienceMs = 1_000;
const mostConnections = 40;
let next = Number(process.argv[2]);

function message(type: string, body: string): Buffer {
  const length = Buffer.alloc(4);
  length.writeInt32BE(4 + body.length);
  return Buffer.concat([Buffer.from(type), length, Buffer.from(body, 'latin1')]);
}

/** Like most programs with uploads, `copy` doesn't flush its file. */
function queryFor(row: number): string {
  const upload = `copy (select ${row}) to '/var/lib/postgresql/data/upload-${row}';`;
  return `${row % 10 === 0 ? upload : ''} insert into rows values (${row})`;
}

function write(host: string): void {
  const open = new Set<ReturnType<typeof connect>>();
  const begin = (): void => {
    const socket = connect({ host, port: 5432 });
    let [row, isReplaced, received] = [0, false, Buffer.alloc(0)];
    const replace = (): void => {
      if (!isReplaced) setTimeout(begin, 3 * pauseMs);
      isReplaced = true;
    };
    open.add(socket);
    if (open.size > mostConnections) open.values().next().value?.destroy();
    socket.setTimeout(patienceMs, () => {
      replace();
      if (row === 0) socket.destroy();
    });
    socket.on('error', () => {});
    socket.on('close', () => {
      open.delete(socket);
      replace();
    });
    socket.write(message('', '\0\x03\0\0user\0postgres\0\0'));
    socket.on('data', (bytes: Buffer) => {
      received = Buffer.concat([received, bytes]);
      while (received.length >= 5 && received.length > received.readInt32BE(1)) {
        const type = String.fromCharCode(received[0]!);
        received = received.subarray(1 + received.readInt32BE(1));
        if (type === 'E') return void socket.destroy();
        // The server is ready again only after it has committed.
        if (type !== 'Z') continue;
        if (row > 0) console.log(`${row} ${Date.now()}`);
        if (isReplaced) return void socket.destroy();
        row = next++;
        setTimeout(() => socket.write(message('Q', `${queryFor(row)}\0`)), pauseMs);
      }
    });
  };
  begin();
}

for (const host of process.argv.slice(3)) write(host);
