/** Tests which kernel a host will boot. The menu is shortened from what Debian 12's GRUB writes, and the modules' paths are those of its cloud kernel. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { nextKernelFault } from '../../../agent/maintenance/next-kernel.ts';
import { writeFiles } from '../../cli/compose/project-folder.ts';

const [older, newer] = ['6.1.0-59-cloud-amd64', '6.1.0-60-cloud-amd64'];
const wireguard = 'kernel/drivers/net/wireguard/wireguard.ko: kernel/net/ipv4/udp_tunnel.ko\n';
const drbd = 'kernel/drivers/block/drbd/drbd.ko: kernel/lib/lru_cache.ko kernel/lib/libcrc32c.ko\n';
const [config, environment] = ['boot/grub/grub.cfg', 'boot/grub/grubenv'];
const modules = `lib/modules/${newer}/modules.dep`;

const entry = (
  path: string,
) => `menuentry 'Debian GNU/Linux' --class debian $menuentry_id_option 'gnulinux-simple' {
\tload_video
\tif [ x$grub_platform = xxen ]; then insmod xzio; insmod lzopio; fi
\techo\t'Loading Linux ...'
\tlinux\t${path} root=/dev/vda1 ro  quiet
}
`;
const menu = (setting = '0', first = entry(`/boot/vmlinuz-${newer}`)) => `if [ "\${next_entry}" ] ; then
   set default="\${next_entry}"
   set next_entry=
else
   set default="${setting}"
fi
if [ x"\${feature_menuentry_id}" = xy ]; then
  menuentry_id_option="--id"
fi
function savedefault {
  saved_entry="\${chosen}"
}
${first}submenu 'Advanced options for Debian GNU/Linux' {
${entry(`/boot/vmlinuz-${older}`).replace(/^/gm, '\t')}}
`;
// biome-ignore lint/suspicious/noTemplateCurlyInString: a variable of GRUB
const saved = menu('${saved_entry}');

describe('the kernel that a host will boot', () => {
  let root: string;
  beforeEach(() => {
    root = mkdtempSync(join(tmpdir(), 'shoal-next-kernel-'));
    writeFiles(root, {
      'proc/cmdline': `BOOT_IMAGE=/boot/vmlinuz-${older} root=/dev/vda1 ro\n`,
      [config]: menu(),
      [environment]: '# GRUB Environment Block\nnext_entry=\n####',
      [`lib/modules/${older}/modules.dep`]: drbd + wireguard,
      [modules]: wireguard,
    });
  });
  afterEach(() => rmSync(root, { recursive: true }));

  const cases: [string, Record<string, string>, fault?: string][] = [
    ['lacks DRBD, which the running kernel has', {}, 'no-drbd'],
    ['lacks WireGuard', { [modules]: drbd }, 'no-wireguard'],
    ['has DRBD 9', { [modules]: `${drbd}${wireguard}updates/dkms/drbd_transport_tcp.ko:\n` }, 'drbd-9'],
    ['has both modules', { [modules]: drbd + wireguard }],
    ['is on a boot partition', { [config]: menu('0', entry(`/vmlinuz-${newer}`)) }, 'no-drbd'],
    ['is on ZFS', { [config]: menu('0', entry(`"/BOOT/ubuntu@/vmlinuz-${newer}"`)) }, 'no-drbd'],
    ['is the first entry while none is saved', { [config]: saved }, 'no-drbd'],
    ['is unknown with a saved entry', { [config]: saved, [environment]: 'saved_entry=1>2\n' }],
    ['is unknown with another default', { [config]: menu('1>2') }],
    ['is unknown after grub-reboot', { [environment]: 'next_entry=1>2\n' }],
    [
      'is unknown if the first entry is not Linux',
      { [config]: menu('0', "menuentry 'Other' {\n\tchainloader +1\n}\n") },
    ],
    ['is unknown with BLS entries', { [config]: menu('0', `blscfg\n${entry(`/vmlinuz-${newer}`)}`) }],
    ['is unknown without GRUB’s menu', { [config]: '' }],
    ['is unknown if GRUB did not boot the host', { 'proc/cmdline': 'root=/dev/vda1 ro\n' }],
    ['is unknown with kexec', { 'sys/kernel/kexec_loaded': '1\n' }],
    ['is accepted without a list of its modules', { [modules]: '' }],
  ];
  for (const [what, files, fault] of cases)
    it(what, async () => {
      writeFiles(root, files);
      const found = await nextKernelFault(root);
      assert.deepEqual(found && [found.fault, found.release], fault && [fault, newer]);
    });
});
