/** Runs a fixed sequence of operator steps on four stores. `npm run operator` chooses such steps at random. */
import { workstationMissing } from '../clients/workstation.ts';
import { Lab } from '../lab.ts';
import { isOldestRsyncMissing } from '../volumes/rsync-versions.ts';
import { hostNames, storeNamed } from './model.ts';
import { OperatorRun } from './operator-run.ts';
import { allStores } from './project.ts';

describe('lab: an operator’s routine operations', function () {
  // Each test continues with the previous test's cluster.
  this.bail(true);
  let lab: Lab;
  let run: OperatorRun;

  const hostOf = (store: string) => storeNamed(run.model, store).host!;
  const otherHost = (store: string) => hostNames.find((host) => host !== hostOf(store))!;

  before(async function () {
    if (workstationMissing() || isOldestRsyncMissing()) return this.skip();
    lab = await Lab.up(4, 'shoal-operator');
    run = await OperatorRun.start(
      lab,
      { deployer: 'compose up', stores: allStores.slice(0, 4) },
      console.log,
    );
    await run.step({ operation: 'up' });
  });

  after(() => {
    run?.stop();
    return lab?.down();
  });

  for (const host of hostNames) {
    it(`draining and rebooting ${host} loses no write, and doctor finds no problem`, () =>
      run.step({ operation: 'drain and reboot', host }));
  }

  it('a moved directory stays on its new node when the stack is rolled back to a version from before the move', async () => {
    await run.step({ operation: 'deploy', image: 'built' });
    await run.step({ operation: 'move', store: 'app', host: otherHost('app') });
    await run.step({ operation: 'roll back' });
  });

  it('one-off containers see the data of each kind of mount, and stopping the project loses no write', async () => {
    for (const store of ['db', 'app', 'queue']) await run.step({ operation: 'run and copy', store });
    await run.step({ operation: 'stop and start' });
  });

  it('a database is restored from a dump while its node is off, and keeps the restored data when that node returns', async () => {
    await run.step({ operation: 'back up', store: 'db' });
    const host = hostOf('db');
    await run.step({ operation: 'lose power', host });
    await run.step({ operation: 'restore', store: 'db', host: otherHost('db') });
    await run.step({ operation: 'power on', host });
  });

  it('after down -v, a bind-mounted directory keeps its data, but volumes start empty', async () => {
    await run.step({ operation: 'down -v' });
    await run.step({ operation: 'up' });
  });
});
