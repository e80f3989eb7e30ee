/** The errors are those of Docker Engine 28.5 and 20.10. lab/docker/engine.test.ts asks a real engine. */
import assert from 'node:assert/strict';
import { parseContainerState } from '../../../agent/engine/docker/container-state.ts';

const fullDisk = 'OCI runtime exec failed: write /tmp/runc-process1: no space left on device';
const ofCommand = 'OCI runtime exec failed: exec failed: unable to start container process: exec:';
const containerdHungAt = '2027-01-03T12:08:10Z';

function healthAfter(...Log: { ExitCode: number; Output: string; Start?: string }[]) {
  const Health = { Status: 'unhealthy', FailingStreak: 9, Log };
  const State = { Status: 'running', Pid: 1, ExitCode: 0, Health };
  const answer = { Id: 'a', Name: 'a', Config: { Healthcheck: { Retries: 2 } }, State };
  return parseContainerState(answer, Date.parse(containerdHungAt)).health;
}

describe('the health of a container whose checks have no exit code', () => {
  for (const [Output, expected] of [
    [fullDisk, 'paused'],
    ['timed out starting health check for container 0bdce2a893de', 'paused'],
    ['Unavailable: connection error: desc = "transport: Error while dialing: dial unix', 'paused'],
    [`${ofCommand} "/nope": stat /nope: no such file or directory`, 'unhealthy'],
    [`${ofCommand} "/etc": permission denied: unknown`, 'unhealthy'],
    ['Health check exceeded timeout (2s): no space left on device', 'unhealthy'],
  ] as const) {
    it(`is ${expected} after: ${Output}`, () => {
      assert.equal(healthAfter({ ExitCode: -1, Output }, { ExitCode: -1, Output }), expected);
    });
  }

  it('gets all its retries after a fault of the host, whatever the check prints', () => {
    const unstarted = { ExitCode: -1, Output: fullDisk };
    const failed = { ExitCode: 1, Output: fullDisk };
    assert.equal(healthAfter(unstarted, failed), 'paused');
    assert.equal(healthAfter(unstarted, failed, failed), 'unhealthy');
  });

  it('depends only on the timeouts of checks that began after containerd was found hung', () => {
    const timeoutAt = (Start: string) => ({
      ExitCode: -1,
      Output: 'Health check exceeded timeout (1s)',
      Start,
    });
    const [before, after] = [
      timeoutAt('2027-01-03T12:08:09.552916489Z'),
      timeoutAt('2027-01-03T12:08:11.5Z'),
    ];
    assert.equal(healthAfter(before, after), 'paused');
    assert.equal(healthAfter(before, after, after), 'unhealthy');
  });
});
