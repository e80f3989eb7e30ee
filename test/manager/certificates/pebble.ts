/** Runs the ACME test server pebble on loopback, with a DNS server and a web server for its validations. */
import { type ChildProcess, spawn } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import dns from 'dns-packet';
import { realRandom } from '../../../cli/runtime.ts';
import { makeAuthority, makeRequest, signRequest } from '../../../proto/pki/x509.ts';
import { freePort } from '../../cli/clusters/daemon.ts';

const nameError = 3;

export class Pebble {
  /** The A records by name. All other names that end with .shoal.test resolve to 127.0.0.1. */
  readonly addresses = new Map<string, string[]>();
  /** The `issue` value of each name's CAA record. */
  readonly issuers = new Map<string, string>();
  /** Returns the response that the web server sends for a challenge token. */
  answer: (token: string) => string | undefined = () => undefined;
  directory = '';
  /** The root certificate of the ACME directory's HTTPS server. */
  ca = '';
  /** Pebble's certificate and key, which other servers on 127.0.0.1 can use. */
  identity = { cert: '', key: '' };
  dnsServer = '';
  log = '';
  readonly #folder = mkdtempSync(join(tmpdir(), 'shoal-pebble-'));
  readonly #dns = createSocket('udp4', (query, { port, address }) =>
    this.#dns.send(this.#resolve(dns.decode(query)), port, address),
  );
  readonly #web = http.createServer(({ url = '' }, response) => {
    const body = this.answer(url.split('/').at(-1)!);
    response.writeHead(body ? 200 : 404).end(body);
  });
  #process: ChildProcess | undefined;

  /** `dnsServer` replaces the built-in DNS server. */
  static async start(environment: NodeJS.ProcessEnv = {}, dnsServer?: string): Promise<Pebble> {
    const pebble = new Pebble();
    await pebble.#prepare();
    if (dnsServer) pebble.dnsServer = dnsServer;
    await pebble.restart(environment);
    return pebble;
  }

  /** The number of orders that pebble has created since it started. */
  get orders(): number {
    return this.log.match(/Added order /g)?.length ?? 0;
  }

  /** Restarts pebble, which then forgets all accounts and orders. */
  async restart(environment: NodeJS.ProcessEnv = {}): Promise<void> {
    await this.#kill();
    this.log = '';
    const child = spawn('pebble', ['-config', join(this.#folder, 'config'), '-dnsserver', this.dnsServer], {
      env: { PATH: process.env.PATH, PEBBLE_VA_NOSLEEP: '1', PEBBLE_AUTHZREUSE: '0', ...environment },
    });
    this.#process = child;
    await new Promise<void>((resolve, reject) => {
      child.on('error', reject).on('exit', () => reject(new Error(`pebble exited: ${this.log}`)));
      for (const stream of [child.stdout, child.stderr])
        stream.on('data', (chunk) => {
          this.log += chunk;
          if (String(chunk).includes('ACME directory available')) resolve();
        });
    });
    // Pebble prints its startup line just before it listens.
    while (!(await isListening(new URL(this.directory).port)));
  }

  async stop(): Promise<void> {
    await this.#kill();
    this.#dns.close();
    this.#web.close().closeAllConnections();
    rmSync(this.#folder, { recursive: true });
  }

  async #kill(): Promise<void> {
    if (this.#process?.kill('SIGKILL')) await once(this.#process, 'exit');
  }

  async #prepare(): Promise<void> {
    const validity = { notBeforeMs: Date.now() - 60_000, notAfterMs: Date.now() + 3_600_000 };
    const root = await makeAuthority({ commonName: 'test', ...validity, serial: realRandom.bytes(16) });
    const { requestPem, keyPem } = await makeRequest();
    const cert = await signRequest(requestPem, root, {
      subject: { organization: 'test', unit: 'test', commonName: 'pebble' },
      dnsNames: ['acme.shoal.test'],
      ipAddresses: ['127.0.0.1'],
      ...validity,
      serial: realRandom.bytes(16),
    });
    this.ca = root.certificatePem;
    this.identity = { cert, key: keyPem };
    await once(this.#dns.bind(0, '127.0.0.1'), 'listening');
    await once(this.#web.listen(0, '127.0.0.1'), 'listening');
    this.dnsServer = `127.0.0.1:${this.#dns.address().port}`;
    const listenAddress = `127.0.0.1:${await freePort()}`;
    this.directory = `https://${listenAddress}/dir`;
    const file = (name: string, text: string): string => {
      writeFileSync(join(this.#folder, name), text);
      return join(this.#folder, name);
    };
    const httpPort = (this.#web.address() as AddressInfo).port;
    const pebble = {
      listenAddress,
      certificate: file('cert', cert),
      privateKey: file('key', keyPem),
      httpPort,
    };
    file('config', JSON.stringify({ pebble }));
  }

  #resolve({ id, questions = [] }: dns.Packet): Buffer {
    const { name, type } = questions[0]!;
    const addresses = this.addresses.get(name) ?? (name.endsWith('.shoal.test') ? ['127.0.0.1'] : []);
    const value = this.issuers.get(name);
    const answers: dns.Answer[] = type === 'A' ? addresses.map((data) => ({ type, name, data })) : [];
    if (type === 'CAA' && value) answers.push({ type, name, data: { tag: 'issue', value } });
    const flags = dns.RECURSION_AVAILABLE | (addresses.length > 0 || value ? 0 : nameError);
    return dns.encode({ id, type: 'response', flags, questions, answers });
  }
}

function isListening(port: string): Promise<boolean> {
  const socket = connect(Number(port), '127.0.0.1');
  return once(socket, 'connect')
    .then(
      () => true,
      () => false,
    )
    .finally(() => socket.destroy());
}
