/** Tests a project that was written for one host, whose Traefik finds the applications through the Docker socket. */
import assert from 'node:assert/strict';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import type { Lab } from '../lab.ts';
import { curl, labFile, onEachHost } from './routes-lab.ts';

const proxy = {
  image: 'traefik:v3.7',
  restart: 'unless-stopped',
  command: [
    '--providers.docker',
    '--providers.docker.exposedbydefault=false',
    '--entrypoints.http.address=:80',
    '--global.checknewversion=false',
    '--global.sendanonymoususage=false',
  ],
  ports: ['8080:80'],
  volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro'],
};

const application = (name: string, page: string, ...labels: string[]) => ({
  image: 'busybox:lab',
  init: true,
  restart: 'unless-stopped',
  command: ['sh', '-c', `echo ${page} >/tmp/index.html; exec httpd -f -p 3000 -h /tmp`],
  labels: ['traefik.enable=true', `traefik.http.routers.${name}.rule=Host(\`${name}.example\`)`, ...labels],
});
const one = (page: string) =>
  application('one', page, 'traefik.http.services.one.loadbalancer.server.port=3000');
/** Its labels name no service and no port, so Traefik depends on what Compose gives a container. */
const two = { ...application('two', 'two'), expose: ['3000'], scale: 2 };

/** The hosts must have Traefik's image. */
export function proxyProjectTests(labOf: () => Lab): void {
  let notes = '';

  async function compose(services: object, ...words: string[]): Promise<string> {
    const folder = labFile(labOf(), 'sites');
    writeFiles(folder, { 'compose.yaml': { services } });
    const { status, stderr } = await shoalCompose(labOf().host(1).shoalSocket, folder, words);
    assert.equal(status, 0, stderr);
    return stderr;
  }
  const up = (services: object, ...words: string[]) =>
    compose(services, 'up', '-d', '--no-resolve-image', ...words);

  /** Once a host has answered, it must answer each further request. */
  async function assertPages(port: number, pages: Record<string, string>): Promise<void> {
    const lab = labOf();
    for (const [name, page] of Object.entries(pages)) {
      const url = `http://${name}.example:${port}/`;
      await onEachHost(lab, url, async (host) => (await curl(lab, host, url)) === `${page}\n`);
      const requests = ['-H', 'Connection: close', ...Array(6).fill(url)];
      for (const host of lab.hosts) assert.equal(await curl(lab, host, ...requests), `${page}\n`.repeat(6));
    }
  }

  it('an unedited project with Traefik answers every request on every host, also after one application is deployed again', async () => {
    notes = await up({ proxy, one: one('old'), two });
    assert.match(notes, /one, proxy, two: stay on node h\d, with the Docker socket of proxy/);
    await assertPages(8080, { one: 'old', two: 'two' });
    await up({ proxy, one: one('new'), two }, 'one');
    await assertPages(8080, { one: 'new', two: 'two' });
  });

  it('that project answers without Traefik, with the routes from the note', async () => {
    const routed = (name: string, service: object) => {
      const [, label] = new RegExp(`^ +${name}: (.*)`, 'm').exec(notes)!;
      return { ...service, deploy: { labels: [label] } };
    };
    const services = { one: routed('one', one('new')), two: routed('two', two) };
    assert.doesNotMatch(await up(services, '--remove-orphans'), /stays? on node/);
    await assertPages(80, { one: 'new', two: 'two' });
    await compose(services, 'down');
  });
}
