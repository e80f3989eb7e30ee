/**
 * Moves, imports and exports with real engines: three managers and two workers, whose volumes are on small disks.
 * SHOAL_ALL_INTERRUPTIONS=1 interrupts a move with every fault at every step, which takes about six minutes.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { formerMarkerOf } from '../../../proto/volumes/copy-names.ts';
import { type ReplaceStep, replaceSteps } from '../../../proto/volumes/operations.ts';
import { clientOf, leaderHost } from '../cluster.ts';
import { Lab, type LabHost, labMissing, repositoryRoot, waitFor } from '../lab.ts';
import { idle, nodeNamed } from '../requests.ts';
import { safety } from '../safety.ts';
import { MovedVolume } from './moved-volume.ts';

const faults = [
  'the source’s daemon is killed',
  'the target’s daemon is killed',
  'the leader is killed',
  'the target’s disk is full',
  'the source loses power',
  'the target loses power',
] as const;
type Fault = (typeof faults)[number];

const interruptions: (readonly [Fault, ReplaceStep])[] = process.env.SHOAL_ALL_INTERRUPTIONS
  ? faults.flatMap((fault) => replaceSteps.map((step) => [fault, step] as const))
  : [
      ['the source’s daemon is killed', 'copy'],
      ['the leader is killed', 'verify'],
      ['the target’s daemon is killed', 'activate'],
      ['the target’s disk is full', 'verify'],
    ];

const files = `mkdir files; cd files; head -c 4000000 /dev/urandom > random; ln random link; ln -s /etc/passwd outside
  truncate -s 30M holes; mkfifo pipe; chown 70:71 random; chmod 4750 random; setfattr -n user.kind -v test random
  setfacl -m u:72:r holes; cd ..; chown 73:74 .; chmod 2711 .`;
const listing = `stat -c '%u:%g %a' .; cd files; stat -c '%N %F %u:%g %a %h %s %y' *; stat -c %b holes; sha256sum random
  getfattr -d random; getfacl -n holes`;

describe('lab: moving volumes', () => {
  let lab: Lab;
  let db: MovedVolume;
  let expected: string;
  let folder: string;

  before(async function () {
    if (labMissing()) return this.skip();
    folder = mkdtempSync(join(tmpdir(), 'shoal-moves-'));
    lab = await Lab.up(5, 'shoal-moves');
    db = new MovedVolume(lab);
    for (const host of lab.hosts.slice(3))
      await host.exec('mount', '-t', 'tmpfs', '-o', 'size=64m', 'tmpfs', db.volumesOn(host));
    await db.start(3, lab.host(2));
    await db.within(lab.host(2), files);
    expected = await db.within(lab.host(2), listing);
  });

  afterEach(() => db?.release());

  after(async () => {
    await lab?.down();
    if (folder) rmSync(folder, { recursive: true, force: true });
  });

  const shoal = (...args: string[]) => db.observer.shoal(...args);
  const oldCopiesOn = async (host: LabHost) =>
    (await db.namesOn(host)).filter((name) => name.startsWith('data.old-'));

  /** Runs a pipeline in the temporary directory, with `shoal` as a function. */
  function shell(command: string) {
    const shoalFunction = `shoal() { ${process.execPath} ${repositoryRoot}/dist/cli/shoal.js "$@"; }`;
    const env = { ...process.env, SHOAL_HOST: `unix://${db.observer.shoalSocket}` };
    return promisify(execFile)('sh', ['-ec', `${shoalFunction}; ${command}`], {
      cwd: folder,
      env,
      timeout: 120_000,
    });
  }

  /** Returns the volumes' owner, and also checks the files that never change. */
  async function owner(): Promise<LabHost> {
    const { owner: host } = await db.settled();
    safety.equal(await db.within(host, listing), expected);
    return host;
  }

  async function moveTo(host: LabHost): Promise<void> {
    if ((await db.inspect()).Node === host.name) return;
    await shoal('volume', 'move', 'data', host.name);
    assert.equal(await owner(), host);
  }

  it('a move preserves file owners, links, sparse files, attributes and labels of a running task’s volumes', async () => {
    const [source, target] = [lab.host(2), lab.host(4)];
    const { stdout, stderr } = await shoal('volume', 'move', 'data', target.name);
    assert.equal(stdout, 'Volumes data, extra are now on node h4.\n');
    assert.match(stderr, /stopping the tasks|verifying/);
    assert.equal(await owner(), target);
    assert.equal(
      (await target.engine('volume', 'inspect', '-f', '{{json .Labels}}', 'data')).stdout,
      '{"team":"shop"}\n',
    );
    const [old] = await oldCopiesOn(source);
    safety.equal(await db.within(source, listing, old), expected);
  });

  it('a move is refused while another container writes to the volume, and the error names that container', async () => {
    await lab
      .host(4)
      .engine('run', '-d', '--name', 'intruder', '--network', 'none', '-v', 'data:/data', ...idle);
    await safety.rejects(
      shoal('volume', 'move', 'data', 'h5'),
      /container intruder on node h4 writes to volume data/,
    );
    await lab.host(4).engine('rm', '-f', 'intruder');
    assert.equal(await owner(), lab.host(4));
  });

  it('a cancelled move restarts the task on the source node', async () => {
    db.hold('verify');
    await shoal('volume', 'move', '--detach', 'data', 'h5');
    await db.held();
    await shoal('volume', 'cancel', 'extra');
    assert.equal((await db.inspect()).Outcome?.Error, 'it was cancelled');
    assert.equal(await owner(), lab.host(4));
  });

  /** Starts a move, and resolves when it is blocked at `step`. The returned function lets the move continue. */
  async function holdAt(
    step: ReplaceStep,
    source: LabHost,
    target: LabHost,
  ): Promise<() => Promise<unknown>> {
    if (step === 'stop') await db.within(source, 'touch hold');
    else db.hold(step === 'activate' ? 'verify' : step);
    await clientOf(db.observer).post('/swarm/volumes/data/move', { Node: target.name });
    if (step !== 'stop') await db.held();
    if (step === 'activate') {
      // Blocks the activation by making the staging directory a mount point, because a mount point can't be renamed.
      const staged = `${db.volumesOn(target)}/shoal-staging-*-${(await db.inspect('extra')).ID}/_data`;
      await target.exec('sh', '-ec', `mount --bind ${staged} ${staged}`);
      db.release();
      await db.reached(step);
      return () => target.exec('sh', '-c', `umount ${staged}; true`);
    }
    await db.reached(step);
    return async () => (step === 'stop' ? db.within(source, 'rm -f hold') : db.release());
  }

  async function interrupt(fault: Fault, step: ReplaceStep, source: LabHost, target: LabHost): Promise<void> {
    const resume = await holdAt(step, source, target);
    if (fault === 'the target’s disk is full') {
      const ballast = join(db.volumesOn(target), 'ballast');
      await target.exec('sh', '-c', `cat /dev/zero > ${ballast}; true`);
      if (step !== 'activate') await db.within(source, 'head -c 100000 /dev/urandom > grown');
      await resume();
      await waitFor('the full disk to be noticed', 60_000, async () => {
        const { Operation, Outcome } = await db.inspect();
        return /disk with the volumes|no space left/i.test(
          (Operation ? Operation.Progress?.Text : Outcome?.Error) ?? '',
        );
      });
      await target.exec('rm', ballast);
      return;
    }
    const victim = fault.includes('leader')
      ? await leaderHost(lab, db.observer)
      : fault.includes('source')
        ? source
        : target;
    if (victim === db.observer) db.observer = lab.host(victim === lab.host(1) ? 2 : 1);
    if (fault.includes('power')) {
      await victim.powerOff();
      if (step !== 'stop' || victim !== source) await resume().catch(() => {});
      if (step !== 'activate' || victim === source) await db.ended();
      await victim.powerOn();
      if (step === 'stop') await resume();
    } else {
      await victim.killShoald();
      await resume();
    }
    await victim.startShoald(db.daemonOptions);
  }

  for (const [fault, step] of interruptions) {
    it(`after ${fault} at the step ${step}, exactly one node has the complete data and the service runs`, async () => {
      // The workers' disks are in memory, and would be empty after a power cut.
      const pair = fault.includes('power') ? [lab.host(2), lab.host(3)] : [lab.host(4), lab.host(5)];
      db.observer = lab.host(1);
      const present = (await db.inspect()).Node;
      const [source, target] = (present === pair[1]!.name ? pair.reverse() : pair) as [LabHost, LabHost];
      await moveTo(source);
      for (const host of pair)
        for (const old of await oldCopiesOn(host)) await host.engine('volume', 'rm', old);
      const before = Number(await db.within(source, 'wc -l < log'));
      await interrupt(fault, step, source, target);
      const { Outcome } = await db.ended();
      const isMoved = step === 'activate' || fault.includes('killed');
      assert.equal(Outcome?.Error === undefined, isMoved, Outcome?.Error);
      assert.equal(await owner(), isMoved ? target : source);
      const [old] = isMoved ? await oldCopiesOn(source) : [];
      const last = old ? Number(await db.within(source, 'wc -l < log', old)) : before;
      if (old)
        safety.equal(await db.within(target, `head -n ${last} log`), await db.within(source, 'cat log', old));
      assert.ok((await db.settled()).lines > last);
    });
  }

  it('an export is allowed only when the copy is consistent, unless a live copy is requested', async () => {
    await assert.rejects(
      shoal('volume', 'export', 'data', join(folder, 'no.tar')),
      /Add --stop .* or --live/,
    );
    assert.equal(existsSync(join(folder, 'no.tar')), false);
    await shell('shoal volume export --stop data data.tar.gz; shoal volume export --live data copy');
    safety.equal((await shell(`cd copy; ${listing}`)).stdout, expected);
    await owner();
  });

  it('a service can use a directory that was imported as a new volume', async () => {
    await shell('shoal volume import --node h3 seeded copy');
    safety.equal(await db.within(lab.host(3), listing, 'seeded'), expected);
    const { Node, State } = await db.inspect('seeded');
    assert.deepEqual([Node, State], ['h3', 'ready']);
  });

  it('an import replaces data only with --force and a complete archive, and the replaced data can be recovered', async () => {
    await moveTo(lab.host(3));
    const { Generation } = await db.inspect();
    await safety.rejects(shell('shoal volume import data data.tar.gz'), /Add --force/);
    await safety.rejects(
      shell('zcat data.tar.gz | head -c 3000000 | shoal volume import -f data -'),
      /archive is incomplete/,
    );
    assert.equal((await db.inspect()).Generation, Generation);
    await db.within(lab.host(3), 'echo mine > later');
    await shell('shoal volume import --force data data.tar.gz');
    safety.equal(await db.within(await owner(), 'ls later 2>&1 >/dev/null | wc -l'), '1\n');

    const old = (await oldCopiesOn(lab.host(3))).at(-1)!;
    const { stdout } = await lab.host(3).engine('volume', 'inspect', old);
    assert.equal(formerMarkerOf(JSON.parse(stdout)[0].Labels)?.Generation, Generation);
    const docs = readFileSync(join(repositoryRoot, 'docs', 'volumes.md'), 'utf8');
    const commands = [...docs.matchAll(/^ {4}\$ (shoal .*shop_db\.old-\d+-\d+.*)$/gm)].map(
      ([, line]) => line!,
    );
    assert.equal(commands.length, 3);
    await shell(
      commands
        .join('\n')
        .replace(/shop_db\.old-[\d-]+/g, old)
        .replace(/shop_db/g, 'data')
        .replace(/h2/g, 'h3'),
    );
    safety.equal(await db.within(await owner(), 'cat later'), 'mine\n');
  });

  it('drain --move-volumes moves each volume to a node that can run the volume’s service', async () => {
    await shoal('service', 'update', '--detach', '--constraint-add', 'node.role==manager', 'db');
    await shoal('node', 'update', '--availability', 'pause', 'h1');
    await shoal('node', 'drain', '--move-volumes', '--wait', 'h3');
    assert.equal(await owner(), lab.host(2));
    assert.notEqual((await db.inspect('seeded')).Node, 'h3');
    assert.equal((await nodeNamed(db.observer, 'h3')).Spec.Availability, 'drain');
  });
});
