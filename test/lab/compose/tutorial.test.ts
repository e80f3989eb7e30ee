/**
 * Follows steps 3 and 4 of docs/getting-started.md on two nodes, as the page describes them without a public name. A shared directory stands for the bucket.
 * ../setup/setup.test.ts has the first two steps, and ../debian/debian-13.test.ts and ../power/tutorial.test.ts have the rest.
 */
import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { Workstation, workstationMissing } from '../clients/workstation.ts';
import { formCluster } from '../cluster.ts';
import { blocksIn } from '../debian/documented-commands.ts';
import { realImage } from '../images/real-images.ts';
import { Lab, repositoryRoot, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { documentedTarget } from '../volumes/documented-commands.ts';
import { stagingTests } from './staging.ts';

describe('lab: the tutorial’s application', function () {
  this.bail(true);
  let lab: Lab;
  let laptop: Workstation;
  let sshHost: string;
  let backups: string;

  const shell = async (script: string) =>
    (await laptop.run('clone', 'env', `SHOAL_HOST=${sshHost}`, 'bash', '-ec', script)).stdout;

  /** Runs the commands below `heading`. The comment after each request is its expected answer, apart from `earlierVisits`. */
  async function follow(heading: string, earlierVisits = 0): Promise<void> {
    for (const { script } of blocksIn('docs/getting-started.md', heading)) {
      const inLab = script.replace(/.*--acme-agree\n/, '').replace(documentedTarget, backups);
      for (const part of inLab.split(/^(curl .*)\n/m).filter(Boolean)) {
        const [, request, visit] = /^(curl .*?) +# Visit (\d+)/.exec(part.replace('https:', 'http:')) ?? [];
        if (!request) await shell(part);
        else
          safety.equal(
            await waitFor('a visit', 60_000, () => shell(`${request} -f`)),
            `Visit ${Number(visit) + earlierVisits}\n`,
          );
      }
    }
  }

  before(async function () {
    if (workstationMissing()) return this.skip();
    lab = await Lab.up(3, 'shoal-first-steps');
    laptop = await Workstation.on(lab, lab.host(3));
    symlinkSync(repositoryRoot, join(laptop.home, 'clone'));
    backups = join('/var/lib', lab.name, 'backups');
    mkdirSync(backups);
    [sshHost] = await Promise.all([
      laptop.authorizeAt(lab.host(1)),
      realImage('postgres').then((path) => lab.script('image', 'postgres:17', path)),
      formCluster({ hosts: lab.hosts.slice(0, 2) }, 1, { flags: ['--host', 'tcp://0.0.0.0:2376'] }),
    ]);
    await lab.allow(80);
    await lab.setName('shop.example.com', lab.host(1).address, lab.host(2).address);
    // The lab has no Alpine image, so its PostgreSQL image supplies the programs that apk would install.
    await shell(`docker run --name base postgres:17 sh -c 'touch /bin/apk; chmod +x /bin/apk'
      docker commit base alpine:3.22`);
  });

  after(() => lab?.down());

  it('is built and deployed, and counts a visit', () => follow('3. Deploy the application'));

  it('forgets a visit when its backup is restored', () => follow('4. Back up and restore'));

  it('does so on another node, from a backup on the user’s machine', async () => {
    await shell('shoal volume move shop_db h2');
    await follow('Without a bucket', 1);
    assert.match(await shell('shoal volume ls'), /^shop_db +h1 /m);
  });

  describe('staging and previews', () =>
    stagingTests(() => ({ lab, folder: join(laptop.home, 'shop'), shell })));
});
