/** Tests what a node finds out about its kernels, and the advice. Made-up files stand in for Ubuntu's kernel packages and for DRBD 9. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  installedKernelFault,
  runningKernelFault,
} from '../../../../agent/volumes/mirrors/kernel-modules.ts';
import { remedyLine } from '../../../../proto/problems/remedies.ts';
import {
  type FaultyKernel,
  kernelFaultLabel,
  kernelFaultLabelValue,
  kernelRemedy,
  reportedKernelFault,
} from '../../../../proto/volumes/drbd-kernel.ts';
import { writeFiles } from '../../../cli/compose/project-folder.ts';

const release = '6.8.0-51-generic';
const list = `lib/modules/${release}/modules.dep`;
const wireguard = 'kernel/drivers/net/wireguard/wireguard.ko.zst: kernel/net/ipv4/udp_tunnel.ko.zst\n';
const drbd = 'kernel/drivers/block/drbd/drbd.ko.zst: kernel/lib/lru_cache.ko.zst\n';
const drbd9 = 'updates/dkms/drbd.ko:\nupdates/dkms/drbd_transport_tcp.ko: updates/dkms/drbd.ko\n';
const loaded = { 'proc/drbd': 'version: 8.4.11 (api:1/proto:86-101)\n', 'sys/module/wireguard/version': '1' };
const ubuntu: FaultyKernel = { fault: 'no-drbd', release, system: 'ubuntu', systemVersion: '24.04' };

describe('the kernel of a node with replicated volumes', () => {
  let root: string;
  beforeEach(() => {
    root = mkdtempSync(join(tmpdir(), 'shoal-kernel-'));
    writeFiles(root, {
      'proc/sys/kernel/osrelease': `${release}\n`,
      'etc/os-release': 'VERSION_ID="24.04"\nID=ubuntu\nID_LIKE=debian\n',
    });
  });
  afterEach(() => rmSync(root, { recursive: true }));

  const both = { [list]: drbd + wireguard };
  const disabled = { 'etc/modprobe.d/hardening.conf': 'install drbd /bin/false\n' };
  const cases: [
    string,
    Record<string, string>,
    running: string | undefined,
    installed: string | undefined,
  ][] = [
    ['both modules', both, undefined, undefined],
    ['only the base modules', { [list]: wireguard }, 'no-drbd', 'no-drbd'],
    ['no WireGuard', { [list]: drbd }, 'no-wireguard', 'no-wireguard'],
    [
      'built-in WireGuard',
      { [list]: drbd, [list.replace('.dep', '.builtin')]: wireguard },
      undefined,
      undefined,
    ],
    ['loaded modules whose files are gone', loaded, undefined, 'unknown'],
    ['no modules at all', {}, 'no-drbd', 'unknown'],
    ['DRBD 9 installed', { [list]: drbd9 + wireguard }, 'drbd-9', 'drbd-9'],
    [
      'DRBD 9 installed while 8.4 is loaded',
      { [list]: drbd9 + wireguard, 'proc/drbd': loaded['proc/drbd'] },
      undefined,
      'drbd-9',
    ],
    ['DRBD 9 loaded', { ...both, 'proc/drbd': 'version: 9.3.1 (compat 8.4)\n' }, 'drbd-9', undefined],
    ['a disabled module', { ...both, ...disabled }, 'blocked', 'blocked'],
    [
      'a module that was disabled after it was loaded',
      { ...both, ...disabled, ...loaded },
      undefined,
      'blocked',
    ],
    [
      'no more loading of modules',
      { ...both, 'proc/sys/kernel/modules_disabled': '1\n' },
      'blocked',
      undefined,
    ],
  ];
  for (const [what, files, running, installed] of cases) {
    it(`with ${what}: ${running ?? 'no fault'} now, and ${installed ?? 'no fault'} after a boot`, () => {
      writeFiles(root, files);
      const next = installedKernelFault(release, root);
      assert.deepEqual(
        [runningKernelFault(root)?.fault, next === 'unknown' ? next : next?.fault],
        [running, installed],
      );
    });
  }

  it('is reported in a label until its modules are installed', () => {
    writeFiles(root, { [list]: wireguard });
    const value = kernelFaultLabelValue(runningKernelFault(root)!);
    assert.deepEqual(reportedKernelFault({ [kernelFaultLabel]: value }), ubuntu);
    assert.equal(reportedKernelFault({ [kernelFaultLabel]: 'drbd-10,8.0,debian,15' }), undefined);
    writeFiles(root, both);
    assert.equal(runningKernelFault(root), undefined);
  });

  it('gets advice that also serves its updates', () => {
    const advice: [Partial<FaultyKernel>, RegExp][] = [
      [{}, /install linux-modules-extra-6.8.0-51-generic linux-image-extra-virtual$/],
      [{ systemVersion: '22.04' }, / linux-image-extra-virtual-hwe-22.04$/],
      [{ release: '6.8.0-1021-aws' }, /-6.8.0-1021-aws linux-modules-extra-aws$/],
      [{ release: '5.15.0-1071-kvm', systemVersion: '22.04' }, /install linux-image-generic$/],
      [{ release: '7.0.0-14-generic', systemVersion: '26.04' }, /install linux-image-generic$/],
      [{ release: '$(reboot)-1-generic' }, /install linux-image-generic$/],
      [{ system: 'debian', systemVersion: '12' }, /install linux-image-\$\(dpkg --print-architecture\)$/],
      [{ system: 'rocky' }, /^boot a kernel that has DRBD 8.4/],
      [{ fault: 'drbd-9' }, /^boot the previous kernel/],
    ];
    for (const [fields, expected] of advice)
      assert.match(remedyLine(kernelRemedy({ ...ubuntu, ...fields })), expected);
  });
});
