/**
 * A program for a lab host that gives Debian's registry, which has none, a limit like Docker Hub's. Engines reach it on loopback, where they need no TLS.
 * Arguments: the port, the registry's address, its certificate, and a file. While that file exists, requests for manifests are refused.
 */
import { existsSync, readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';

const [port, registry, certificate, limitFile] = process.argv.slice(2) as [string, string, string, string];
const refusal = { errors: [{ code: 'TOOMANYREQUESTS', message: 'You have reached your pull rate limit.' }] };

http
  .createServer((request, response) => {
    const { method, url = '', headers } = request;
    if (url.includes('/manifests/') && existsSync(limitFile))
      return void response
        .writeHead(429, { 'Content-Type': 'application/json' })
        .end(JSON.stringify(refusal));
    const options = { method, headers: { ...headers, host: registry }, ca: readFileSync(certificate) };
    const forwarded = https.request(`https://${registry}${url}`, options, (answer) =>
      answer.pipe(response.writeHead(answer.statusCode!, answer.headers)),
    );
    request.pipe(forwarded.on('error', () => response.destroy()));
  })
  .listen(Number(port), '127.0.0.1');
