import assert from 'node:assert/strict';
import { processesByContainer } from '../../../agent/engine/docker/docker-processes.ts';

const [web, db, nested] = ['a', 'b', 'c'].map((digit) => digit.repeat(64)) as [string, string, string];

const listing = `UID          PID    PPID  C STIME TTY          TIME CMD
root           1       0  0 Jan08 ?        00:00:09 /sbin/init
root          20       1  0 10:00 ?        00:00:00 containerd-shim-runc-v2 -id ${web}
www-data      21      20  3 10:00 pts/0    00:00:01 nginx:   worker process
999           30       1  0 10:01 ?        00:00:00 postgres
root          31      30  0 10:02 ?        00:00:00 sleep 1
root          40       1  0 10:03 ?        00:00:00 has ended since
`;
const cgroups = `      1 0::/init.scope
     20 0::/system.slice/containerd.service
     21 0::/system.slice/docker-${web}.scope
     30 12:pids:/docker/${db},4:memory:/docker/${db}
     31 0::/docker/${db}/docker/${nested}
`;

describe('engine/docker-processes', () => {
  it('groups processes by their cgroups, with both versions of cgroups and with nested containers', () => {
    const sleep = ['root', '31', '30', '0', '10:02', '?', '00:00:00', 'sleep 1'];
    assert.deepEqual(processesByContainer(listing, cgroups), {
      [web]: [['www-data', '21', '20', '3', '10:00', 'pts/0', '00:00:01', 'nginx: worker process']],
      [db]: [['999', '30', '1', '0', '10:01', '?', '00:00:00', 'postgres'], sleep],
      [nested]: [sleep],
    });
  });

  it('lists nothing when `ps` has other columns', () => {
    assert.deepEqual(processesByContainer('PID USER TIME COMMAND\n21 root 0:00 nginx\n', cgroups), {});
  });
});
