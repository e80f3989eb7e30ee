/**
 * What the client and the relay behind sshd (connect-program.ts) share. The client begins with a greeting. If the relay accepts it, both speak HTTP/2, with
 * a stream for each connection to the daemon. A plain relay, such as Docker's, passes the greeting to its daemon, and carries only that connection.
 */

export const greeting = 'HEAD /_ping HTTP/1.1\r\nHost: shoal\r\nShoal-Relay: h2\r\n\r\n';
export const acceptance = 'HTTP/1.1 101 Switching Protocols\r\n\r\n';

/** Twice the window of an ssh session, so that it slows no transfer down. */
export const windowBytes = 4 * 2 ** 20;

/** The memory limit is in MB. Node's default of 10 would refuse new connections while a few others transfer data. */
export const sessionOptions = { settings: { initialWindowSize: windowBytes }, maxSessionMemory: 256 };

/** Each stream ends with this trailer. It is empty if the daemon has closed the connection in order, and otherwise has the error, encoded as in a URL. */
export const errorTrailer = 'relay-error';
