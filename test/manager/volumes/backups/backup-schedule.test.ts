import assert from 'node:assert/strict';
import {
  afterCheck,
  afterFailure,
  afterSuccess,
  checkBetweenBackups,
  isOverdue,
  planUpkeep,
  scheduleStep,
} from '../../../../manager/model/volumes/backup-schedule.ts';
import type { BackupState } from '../../../../proto/objects/objects.ts';

const daily = { text: '0 3 * * *', timezone: 'UTC' };
/** Parses a day and time in January 2026. For example, `2 03:00` is three o'clock on 2 January. */
const at = (time: string) => Date.parse(`2026-01-0${time.replace(' ', 'T')}Z`);
const iso = (time: string) => new Date(at(time)).toISOString();
const dueAt = (time: string, Text = daily.text): BackupState => ({
  Schedule: { Text, Timezone: 'UTC', DueAt: iso(time) },
});
const success = (time: string) => ({ At: iso(time), Snapshot: 'abcd', Bytes: 1 });
const stepAt = (state: BackupState, time: string, schedule = daily) =>
  scheduleStep(schedule, state, { now: at(time) });

describe('the schedule of backups', () => {
  it('stores the time of the first backup, waits until that time, and then starts the backup', () => {
    assert.deepEqual(stepAt({}, '1 12:00'), { kind: 'store', state: dueAt('2 03:00') });
    assert.deepEqual(stepAt(dueAt('2 03:00'), '1 12:00'), { kind: 'wait', untilMs: at('2 03:00') });
    assert.deepEqual(stepAt(dueAt('2 03:00'), '2 03:00'), { kind: 'run' });
  });

  it('follows a changed time zone, and forgets a removed schedule', () => {
    const step = stepAt(dueAt('2 03:00'), '1 12:00', { ...daily, timezone: 'Europe/Berlin' });
    assert.equal(step.kind === 'store' && step.state.Schedule?.DueAt, iso('2 02:00'));
    const state = { ...dueAt('2 03:00'), LastSuccess: success('1 03:00') };
    assert.deepEqual(scheduleStep(undefined, state, { now: 0 }), {
      kind: 'store',
      state: { LastSuccess: state.LastSuccess },
    });
    assert.deepEqual(scheduleStep(undefined, undefined, { now: 0 }), { kind: 'wait' });
  });

  it('starts a single backup after three missed backups', () => {
    assert.deepEqual(stepAt(dueAt('2 03:00'), '4 12:00'), { kind: 'run' });
    const after = afterSuccess(dueAt('2 03:00'), success('4 12:00'), at('4 12:05'));
    assert.deepEqual(stepAt(after, '4 12:05'), { kind: 'wait', untilMs: at('5 03:00') });
  });

  it('does not repeat a run when the next leader’s clock is behind', () => {
    const after = afterSuccess(dueAt('2 03:00'), success('2 03:00'), at('2 02:59:40'));
    assert.deepEqual(stepAt(after, '2 02:59:45'), { kind: 'wait', untilMs: at('3 03:00') });
  });

  it('corrects a time that was stored while a clock was days ahead', () => {
    assert.deepEqual(stepAt(dueAt('9 03:00'), '1 12:00'), { kind: 'store', state: dueAt('2 03:00') });
  });

  it('still runs a scheduled backup when a manual backup began shortly before the scheduled time', () => {
    assert.deepEqual(stepAt(afterSuccess(dueAt('2 03:00'), success('2 02:59'), at('2 03:01')), '2 03:01'), {
      kind: 'run',
    });
  });

  it('tries a failing backup four times, and then waits for the next scheduled time', () => {
    let state = dueAt('2 03:00');
    for (const [time, next] of [
      ['2 03:00', '2 03:01'],
      ['2 03:01', '2 03:11'],
      ['2 03:11', '2 03:41'],
      ['2 03:41', '3 03:00'],
    ] as const) {
      assert.deepEqual(stepAt(state, time), { kind: 'run' });
      state = afterFailure(state, 'down', true, at(time));
      assert.deepEqual(stepAt(state, time), { kind: 'wait', untilMs: at(next) });
    }
    assert.deepEqual(stepAt(state, '3 03:00'), { kind: 'run' });
    assert.equal(state.LastError?.Message, 'down');
    assert.equal(afterSuccess(state, success('3 03:00'), at('3 03:01')).LastError, undefined);
  });

  it('does not let a retry delay the next scheduled backup, and does not retry a manual backup', () => {
    const often = { ...daily, text: '*/10 * * * * *' };
    const failed = afterFailure(dueAt('2 03:00', often.text), 'down', true, at('2 03:00:01'));
    assert.deepEqual(stepAt(failed, '2 03:00:01', often), { kind: 'wait', untilMs: at('2 03:00:10') });
    const manual = afterFailure(dueAt('2 03:00'), 'down', false, at('1 12:00'));
    assert.deepEqual(stepAt(manual, '1 12:00'), { kind: 'wait', untilMs: at('2 03:00') });
  });

  const failedAt = (state: BackupState, isScheduled: boolean) =>
    afterFailure(state, 'down', isScheduled, at('2 03:00'));
  const overdue: [what: string, state: BackupState, isRunning: boolean, notYet: string, from: string][] = [
    ['an hour after a run that never began', dueAt('2 03:00'), false, '2 03:59', '2 04:01'],
    ['twelve hours after a run that has not ended', dueAt('2 03:00'), true, '2 14:59', '2 15:01'],
    [
      'an hour after a run that failed',
      { ...failedAt(dueAt('2 03:00'), true), ...dueAt('3 03:00') },
      false,
      '2 03:59',
      '2 04:01',
    ],
    [
      'at the next time after a run that failed',
      failedAt(dueAt('2 03:00', '*/5 * * * *'), true),
      true,
      '2 03:04',
      '2 03:06',
    ],
    [
      'no earlier because a manual backup failed',
      failedAt(dueAt('3 03:00'), false),
      false,
      '3 03:59',
      '3 04:01',
    ],
  ];
  for (const [what, state, isRunning, notYet, from] of overdue) {
    it(`is overdue ${what}`, () => {
      assert.deepEqual(
        [notYet, from].map((time) => isOverdue(state, isRunning, at(time))),
        [false, true],
      );
    });
  }
});

describe('the schedule of repository checks', () => {
  const checkAt = (state: BackupState, time: string) => planUpkeep(state, daily, undefined, at(time)).check;

  it('runs a check with the very first backup, and later with the first backup after each scheduled check time', () => {
    assert.equal(checkAt({}, '1 12:00'), 0);
    const state = afterCheck({}, {}, iso('1 12:00'));
    assert.deepEqual(
      [checkAt(state, '2 02:59'), checkAt(state, '2 03:00'), checkAt(state, '1 11:00')],
      [undefined, 1, 1],
    );
    assert.equal(planUpkeep(state, daily, 'repair', at('1 13:00')).check, 'repair');
  });

  it('repeats an incomplete check with the next backup, reading the same part of the data', () => {
    assert.equal(checkAt(afterCheck({}, { error: 'locked' }, iso('1 12:00')), '1 12:01'), 0);
  });

  it('runs a check without a backup, unless backups are succeeding and a backup is due before the next check', () => {
    const LastSuccess = { At: iso('1 12:00'), Snapshot: 'aa11', Bytes: 1 };
    const dueAt = (time: string) => ({
      LastSuccess,
      Schedule: { Text: '@weekly', Timezone: 'UTC', DueAt: iso(time) },
    });
    const states: BackupState[] = [
      { LastSuccess },
      afterCheck(dueAt('4 00:00'), {}, iso('1 12:00')),
      afterFailure(dueAt('2 12:00'), 'no running task', false, at('1 13:00')),
      dueAt('2 12:00'),
      afterCheck({ LastSuccess }, { error: 'no answer' }, iso('2 03:00')),
      {},
    ];
    assert.deepEqual(
      states.map((state) => checkBetweenBackups(state, daily, at('2 03:00'))),
      [0, 1, 0, undefined, undefined, undefined],
    );
    assert.equal(checkBetweenBackups({ LastSuccess }, daily, at('2 02:59')), undefined);
  });

  it('keeps reporting damage until a check of all data has passed', () => {
    let state = afterCheck({}, { damage: 'first' }, iso('1 12:00'));
    assert.equal(checkAt(state, '2 03:00'), 'all');
    for (const result of [{ damage: 'second' }, undefined, { error: 'locked' }])
      state = afterCheck(state, result, iso('2 03:00'));
    assert.deepEqual(state.Check?.Damage, { Since: iso('1 12:00'), Message: 'second' });
    assert.equal(planUpkeep(state, daily, undefined, at('2 04:00')).isDamaged, true);
    assert.equal(afterCheck(state, {}, iso('3 03:00')).Check?.Damage, undefined);
  });
});
