/** Cuts the power of the manager that the workstation uses, and follows docs/guides/dead-machine.md from there. */
import assert from 'node:assert/strict';
import { speedLimit } from '../../speed.ts';
import type { Terminal } from '../clients/terminal.ts';
import type { DebianHost } from '../debian/debian-lab.ts';
import { commandsIn } from '../debian/documented-commands.ts';
import { waitFor } from '../lab.ts';
import { assertClusterIsComplete, assertNoSecretIsShown, setupCommand } from './checks.ts';
import { commandLines } from './command-log.ts';
import type { SetupLab } from './setup-lab.ts';

const page = 'docs/guides/dead-machine.md';

/** The first three hosts are managers with the image busybox:lab, and the fourth is new. The service `web` runs on h2, which has ufw, and logs "tick" every second. */
export function deadManagerTests(lab: SetupLab): void {
  const { workstation } = lab;
  const [dead, ...remaining] = lab.hosts as [DebianHost, DebianHost, DebianHost, DebianHost];
  const [heir, , replacement] = remaining;
  let logs: Terminal;

  /** On the page, h2 is the dead machine and h1 gets its volume. */
  const documented = (heading: string, pattern: RegExp) =>
    commandsIn(page, heading, pattern).map((line) =>
      line.replace(/\bh[12]\b/g, (name) => (name === 'h2' ? dead : heir).name),
    );

  before(async () => {
    await dead.shell('mkdir /srv/nfs/backups');
    await workstation.shell(`printf '%s\\n' RESTIC_PASSWORD=for-volumes SHOAL_BACKUP_KEY=$(printf %048d 0) >backup.env
      shoal secret create backup backup.env
      shoal swarm update --backup-target /srv/nfs/backups --backup-secret backup
      shoal service create -q --name shop_db --constraint node.hostname==${dead.name} --mount src=shop_db,dst=/data \
        --stop-grace-period 0s busybox:lab sh -c 'test -e /data/origin || cp /www/index.html /data/origin; sleep 1d'
      shoal service update -q --constraint-rm node.hostname==${dead.name} shop_db
      shoal volume backup shop_db`);
    assert.equal(await workstation.shell("shoal info --format '{{.Name}}'"), dead.name);
    logs = workstation.terminal('exec shoal service logs --follow --tail 1 web');
    await logs.until(/tick/);
  });

  it('doctor answers, and then without trying that manager; a stream of logs ends or continues', async () => {
    await dead.powerOff();
    const cutMs = performance.now();
    const ticks = () => logs.shown.split('tick').length;
    const ticksBefore = ticks();
    let status: number | null | undefined;
    void logs.ended.then((code) => {
      status = code;
    });
    const doctor = async () => {
      const [beganMs, logged] = [performance.now(), commandLines(lab, workstation.host).length];
      const output = await lab.withPriority(() => workstation.shell('shoal doctor 2>&1 || true'));
      const tookMs = performance.now() - beganMs;
      assert.match(output, new RegExp(`\\b${dead.name}\\b`));
      assert.doesNotMatch(output, /^Error: /m);
      speedLimit('doctor', tookMs, 10_000);
      return commandLines(lab, workstation.host).slice(logged);
    };
    const login = new RegExp(`^ssh .*@${dead.address} `, 'm');
    assert.match(await doctor(), login);
    assert.doesNotMatch(await doctor(), login);

    await waitFor(
      'the logs to end or continue',
      120_000,
      () => status !== undefined || ticks() > ticksBefore + 2,
    );
    speedLimit('the end or continuation of the logs', performance.now() - cutMs, 30_000);
    if (status === undefined) logs.type('\x03');
    else assert.match(`${logs.shown}${status}`, /Error:.*lost the connection.*1$/s);
    await logs.ended;
  });

  it('the guide’s commands show what waits, restore the volume and remove the node', async () => {
    const [doctor, volumes] = documented('A dead machine', /./);
    await waitFor('the volume’s node to be down', 60_000, async () =>
      /^shop_db .*node down/m.test(await workstation.shell(volumes!)),
    );
    await waitFor('doctor to name the volume', 60_000, async () =>
      /^volume shop_db: /m.test(await workstation.shell(`${doctor} || true`)),
    );
    await workstation.shell(documented('The machine is gone for good', /^shoal (?!setup)/).join('\n'));
    const origin = await waitFor('the restored service', 60_000, () =>
      heir.shell('docker exec $(docker ps -q -f name=shop_db) cat /data/origin'),
    );
    assert.equal(origin, dead.name);
  });

  it('setup replaces the manager with a host that already uses Docker, restarts no daemon, and updates the context', async () => {
    const daemons = () =>
      Promise.all(
        remaining.map((host) =>
          host.shell(`systemctl show -p InvocationID docker ${host === replacement ? '' : 'shoald'}`),
        ),
      );
    const before = await daemons();
    const output = await workstation.shell(setupCommand('--open-ports', ...lab.destinations.slice(1)));
    await assertClusterIsComplete(lab, remaining);
    await assertNoSecretIsShown(lab, output, remaining);
    assert.deepEqual(await daemons(), before);
    const contexts = await workstation.shell('shoal context ls');
    assert.deepEqual(
      lab.hosts.filter(({ address }) => contexts.includes(address)),
      remaining,
      contexts,
    );
    const removals = output.match(/ufw delete .*/g) ?? assert.fail(output);
    const rules = await heir.shell(`${removals.join('\n')}\nufw status`);
    assert.deepEqual(
      [rules.includes(dead.address), rules.includes(replacement.address)],
      [false, true],
      rules,
    );
  });
}
