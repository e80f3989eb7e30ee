/** Tests hosts whose programs all have an HTTP proxy in their environment. Only image pulls may use the proxy. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { formCluster } from '../cluster.ts';
import { Lab, labMissing, waitFor } from '../lab.ts';
import { create, idle, waitForReason, waitForRunning } from '../requests.ts';

const password = 'proxy-password';
const proxy = `http://user:${password}@sw:3128`;
const environment = { HTTP_PROXY: proxy, HTTPS_PROXY: proxy };
/** The variables that make grpc-js and Node's own clients use a proxy. */
const ofNode = [`https_proxy=${proxy}`, 'NODE_USE_ENV_PROXY=1'];

/** A proxy that refuses all requests, and appends their first lines to the file in its argument. */
const refusingProxy = `
  const record = (text) => fs.appendFileSync(process.argv[1], text);
  net.createServer((socket) => socket.on("error", () => {}).once("data", (data) => {
    record(String(data).split("\\r")[0] + "\\n");
    socket.end("HTTP/1.1 403 Refused by the proxy\\r\\n\\r\\n");
  })).listen(3128, () => record(""));`;

describe('lab: hosts with an HTTP proxy', function () {
  this.timeout(300_000);
  let lab: Lab;
  let requests: string;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-http-proxy', environment);
    requests = `/var/lib/${lab.name}/requests`;
    const command = [process.execPath, '-e', refusingProxy, requests];
    await lab.script('exec', 'sw', 'sh', '-c', '"$@" >/dev/null 2>&1 &', 'sh', ...command);
    await waitFor('the proxy', 30_000, () => existsSync(requests));
    await formCluster(lab, 2, { environment: ofNode });
  });

  after(() => lab?.down());

  it('tasks run, and only connections to registries use the proxy', async () => {
    await create(lab.host(2), 'present', '--mode', 'global', ...idle);
    await waitForRunning(lab.host(2), 'present', 2);
    await create(lab.host(2), 'absent', 'registry.invalid/app');
    await waitForReason(lab.host(2), 'absent', /Refused by the proxy/);
    for (const line of readFileSync(requests, 'utf8').trim().split('\n'))
      assert.match(line, /^CONNECT registry/);
  });

  it('the proxy’s address is shown without the password', async () => {
    const { stdout: info } = await lab.host(1).shoal('info');
    const log = readFileSync(lab.host(1).logPath, 'utf8');
    assert.match(info, /^HTTPS Proxy: http:\/\/xxxxx:xxxxx@sw:3128$/m);
    assert.match(log, /_proxy has no effect on shoald/i);
    assert.ok(!`${info}${log}`.includes(password));
  });
});
