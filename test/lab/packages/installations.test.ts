/**
 * Tests every way to install Shoal outside of a checkout: the npm package, a git URL, the Debian package in a clean Debian
 * without Node, and the container image. Each installation runs a service on one node with a simulated engine. The Debian package
 * also runs under systemd, and the image with a real engine. Each installed client makes the Debian package again.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { copyFileSync, existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describePackage } from '../../../cli/setup/package/debian-package.ts';
import { bundle } from '../../../deploy/package/bundling.ts';
import { blocksIn } from '../debian/documented-commands.ts';
import { Lab, labMissing, newestEngineFolders, repositoryRoot, waitFor } from '../lab.ts';

const run = promisify(execFile);
const packages = join(repositoryRoot, 'dist', 'packages');
const minuteMs = 60_000;

/** A script that runs a one-node cluster, and finally prints the number of running replicas. */
const oneNodeCluster = `set -e
shoald --check-config >&2
shoald --engine simulated --metrics-addr '' --log-level warn >&2 &
until [ -S /run/shoal/shoal.sock ]; do kill -0 $!; sleep 0.1; done
shoal swarm init --advertise-addr 127.0.0.1 >&2
shoal service create --name web --replicas 2 nginx >&2
shoal service ls --format '{{.Replicas}}'
kill $!
wait`;

/** Runs a script with its own network, process namespace, /run and /var/lib/shoal. */
async function apart(script: string, path = process.env.PATH): Promise<string> {
  const ownPlaces = `ip link set lo up
mkdir -p /var/lib/shoal
mount -t tmpfs none /var/lib/shoal
mount -t tmpfs none /run`;
  const { stdout } = await run(
    'unshare',
    ['--net', '--pid', '--fork', '--mount', '--mount-proc', 'sh', '-c', `set -e\n${ownPlaces}\n${script}`],
    { env: { ...process.env, PATH: path } },
  );
  return stdout.trim();
}

describe('lab: installations', () => {
  let folder: string;
  before(async function () {
    this.timeout(5 * minuteMs);
    if (labMissing()) return this.skip();
    folder = mkdtempSync(join(tmpdir(), 'shoal-installations-'));
    await run(process.execPath, ['dist/deploy/package/package.js'], { cwd: repositoryRoot });
  });
  after(() => {
    if (folder) rmSync(folder, { recursive: true, force: true });
  });

  const packageOf = (ending: string) => {
    const name = readdirSync(packages).find((one) => one.endsWith(ending));
    return join(packages, name ?? ending);
  };
  const debianPackage = () => packageOf(process.arch === 'arm64' ? 'arm64.deb' : 'amd64.deb');
  // Simulates a server without a compiler, where the optional native modules of the development tools are not built.
  const env = { ...process.env, CC: 'false', CXX: 'false' };
  const install = (...words: string[]) =>
    run('npm', ['install', '--no-audit', '--no-fund', ...words], { env });
  const withPrograms = (path: string) => apart(oneNodeCluster, `${path}:${process.env.PATH}`);

  /** Makes the Debian package as `shoal setup` does in `installation`. The function is bundled there, because no command only calls it. */
  async function remake(installation: string, variables = {}): Promise<string> {
    const programs = ['dist/cli/setup/package/debian-package.js'];
    await bundle({
      root: repositoryRoot,
      target: installation,
      programs,
      folder: 'dist/remake',
      splitting: false,
      minify: false,
    });
    const { architecture } = await describePackage(debianPackage());
    const script = `import('./dist/remake/debian-package.js').then((made) => made.makeOwnPackage('${architecture}', '${folder}')).then(console.log)`;
    return (
      await run(process.execPath, ['-e', script], { cwd: installation, env: { ...env, ...variables } })
    ).stdout.trim();
  }

  it('the npm package runs a service', async function () {
    this.timeout(2 * minuteMs);
    const prefix = join(folder, 'npm');
    await install('--global', '--prefix', prefix, packageOf('.tgz'));
    assert.equal(await withPrograms(join(prefix, 'bin')), '2/2');
    assert.ok(existsSync(join(prefix, 'share/man/man1/shoal.1')));
    await run('cmp', [debianPackage(), await remake(join(prefix, 'lib/node_modules/shoal'))]);
  });

  it('an installation from a git URL runs a service', async function () {
    this.timeout(10 * minuteMs);
    const prefix = join(folder, 'git');
    await install('--prefix', prefix, `git+file://${repositoryRoot}`);
    assert.equal(await withPrograms(join(prefix, 'node_modules', '.bin')), '2/2');
    const remade = await remake(join(prefix, 'node_modules/shoal'));
    assert.deepEqual(await describePackage(remade), await describePackage(debianPackage()));
  });

  describe('in a clean Debian', () => {
    let debian: string;
    let lab: Lab;
    const engine = async (...words: string[]) => (await lab.host(1).engine(...words)).stdout.trim();
    before(async function () {
      this.timeout(10 * minuteMs);
      debian = join(folder, 'debian');
      const needed = 'libatomic1,nftables,iptables,iproute2,conntrack,kmod,wireguard-tools,systemd';
      const options = ['--variant=minbase', `--include=${needed}`, '--dpkgopt=force-unsafe-io'];
      // The mount namespace keeps an interrupted run from leaving mounts behind.
      await run('unshare', ['--mount', 'mmdebstrap', ...options, 'bookworm', debian]);
      await run('tar', ['-C', debian, '--exclude=*.deb', '-cf', join(folder, 'debian.tar'), '.']);
      lab = await Lab.up(1, 'shoal-image');
      await engine('import', join(folder, 'debian.tar'), 'debian:lab');
    });
    after(() => lab?.down());

    it('the Debian package runs a service', async function () {
      this.timeout(3 * minuteMs);
      copyFileSync(debianPackage(), join(debian, 'shoal.deb'));
      const script = `! command -v node\ndpkg -i /shoal.deb >&2\n${oneNodeCluster}`;
      const inside = `mount -t proc proc "${debian}/proc"\nexec chroot "${debian}" sh -c '${script.replaceAll("'", "'\\''")}'`;
      assert.equal(await apart(inside), '2/2');
      assert.ok(existsSync(join(debian, 'usr/lib/systemd/system/shoald.socket')));
      assert.ok(existsSync(join(debian, 'usr/share/doc/shoal/manager/problems/README.md')));
      // The Debian package has its own Node, so it needs neither npm nor the cache.
      const installation = join(debian, 'usr/lib/shoal');
      await run('cmp', [
        debianPackage(),
        await remake(installation, { PATH: '/nowhere', XDG_CACHE_HOME: folder }),
      ]);
    });

    it('the Debian package’s daemon runs under systemd', async function () {
      this.timeout(5 * minuteMs);
      // Older engines let only privileged containers write their cgroups.
      if (!newestEngineFolders) return this.skip();
      const flags =
        '-d --name host --network none --tmpfs /run --tmpfs /run/lock -e container=docker --cgroupns private';
      await engine(
        ...['run', ...flags.split(' '), '--security-opt', 'writable-cgroups=true'],
        ...['-v', `${debianPackage()}:/shoal.deb:ro`, 'debian:lab', '/lib/systemd/systemd'],
      );
      const shell = (script: string) => engine('exec', 'host', 'sh', '-ec', script);
      const unit = (property: string) => shell(`systemctl show --value -p ${property} shoald`);
      const configure = (settings: object) =>
        shell(`mkdir -p /etc/shoal
          echo '${JSON.stringify({ engine: 'simulated', ...settings })}' >/etc/shoal/shoald.json`);
      await waitFor('systemd', minuteMs, () => shell('systemctl is-active basic.target'));
      await configure({});
      await shell('dpkg -i /shoal.deb; shoal swarm init --advertise-addr 127.0.0.1');
      assert.equal(await shell('systemd-analyze verify --man=no shoald.socket shoald.service 2>&1'), '');

      await shell('systemctl kill --signal KILL shoald');
      await waitFor('a restart', minuteMs, async () => (await unit('NRestarts')) === '1');
      assert.match(await shell('systemctl stop shoald; shoal info'), /Swarm: active/);

      // An upgrade restarts the daemon, which serves systemd's socket in addition to the sockets in its settings.
      await configure({ host: 'unix:///run/other.sock' });
      await shell('dpkg -i /shoal.deb; shoal info; shoal -H unix:///run/other.sock info');

      await shell('dpkg --remove shoal');
      assert.equal(await unit('ActiveState'), 'inactive');
      await shell('dpkg -i /shoal.deb; shoal info');
      await shell('systemctl disable --now shoald.socket shoald; dpkg -i /shoal.deb');
      assert.equal(await unit('ActiveState'), 'inactive');
      const removal = blocksIn('docs/guides/leaving.md', 'Switch').at(-1)!.script;
      await shell(`systemctl enable shoald\n${removal.replace('purge', 'purge --yes')}`);
      assert.equal(await shell('find /etc/systemd -name "shoald*"'), '');
    });

    it('the container image runs a service', async function () {
      this.timeout(5 * minuteMs);
      const host = lab.host(1);
      const built = await run(process.execPath, ['dist/deploy/package/package.js', 'image'], {
        cwd: repositoryRoot,
        env: {
          ...process.env,
          DOCKER_HOST: `unix://${host.dockerSocket}`,
          BASE: 'debian:lab',
        },
      });
      const image = built.stdout.trim().split('\n').at(-1)!;
      const simulated = ['--network', 'none', '--entrypoint', 'sh', image, '-c', oneNodeCluster];
      assert.equal(await engine('run', '--rm', ...simulated), '2/2');

      // Runs the image with the host's engine, as cli/daemon/README.md describes.
      const flags = `-d --name shoald --privileged --network host --pid host --cgroupns host -v ${host.dataDir}:/var/lib/shoal
        -v /var/run/docker.sock:/var/run/docker.sock -v /run/shoal:/run/shoal`;
      await engine('run', ...flags.split(/\s+/), image);
      const shell = (script: string) => engine('exec', 'shoald', 'sh', '-ec', script);
      await waitFor('the daemon', minuteMs, () => shell('shoal info'));
      await shell(`shoal swarm init --advertise-addr ${host.address}
        printf hello | shoal secret create word -
        shoal service create --secret word --publish 8080:80 busybox:lab httpd -f -h /run/secrets`);
      const get = () =>
        lab.script('exec', 'sw', 'curl', '-sSf', '-m', '5', `http://${host.address}:8080/word`);
      assert.equal((await waitFor('the published port', minuteMs, get)).stdout, 'hello');
    });
  });
});
