/** Runs SeaweedFS as an S3 server on the lab's switch, where only the lab's hosts reach it. It exits with the lab. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { condaPrograms } from '../../conda-programs.ts';
import { type Lab, waitFor } from '../lab.ts';

export interface S3Server {
  readonly url: string;
  readonly accessKey: string;
  readonly secretKey: string;
}

export async function startS3Server(lab: Lab): Promise<S3Server> {
  const folder = `/var/lib/${lab.name}/s3`;
  const address = lab.host(1).address.replace(/\d+$/, '1');
  const [accessKey, secretKey] = ['lab-access-key', 'lab-secret-key'];
  mkdirSync(folder, { recursive: true });
  const identity = {
    name: 'lab',
    credentials: [{ accessKey, secretKey }],
    actions: ['Admin', 'Read', 'Write', 'List'],
  };
  writeFileSync(join(folder, 's3.json'), JSON.stringify({ identities: [identity] }));
  const flags = [
    `-dir=. -ip=${address} -ip.bind=${address} -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=32`,
    '-s3 -s3.config=s3.json -s3.localSocket=s3.sock -filer.localSocket=filer.sock',
  ];
  // SeaweedFS leaves sockets in /tmp, so it gets a private /tmp. The program is opened first, because the checkout may be in
  // /tmp.
  const start = `cd ${folder}; exec 5<${join(condaPrograms, 'weed')}; mount -t tmpfs tmpfs /tmp
    /proc/self/fd/5 server ${flags.join(' ')} </dev/null >log 2>&1 &`;
  await lab.script('exec', 'sw', 'unshare', '--mount', 'sh', '-ec', start);
  const url = `http://${address}:8333`;
  await waitFor(`the S3 server (see ${folder}/log)`, 90_000, () =>
    lab.host(1).exec('curl', '-s', '--noproxy', '*', url),
  );
  return { url, accessKey, secretKey };
}
