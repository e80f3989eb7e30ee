/** Shuts down a host that has no systemd. */
import type { LabHost } from '../lab.ts';

export const stopShoald =
  'pkill -f "[d]ist/cli/shoald"; while pgrep -f "[d]ist/cli/shoald" >/dev/null; do sleep 0.2; done';
/** This stands in for systemd until the power is cut, and records DRBD's state before and after the daemon's end. */
const serviceManager = `mkdir -p /var/bin; cd /var/bin
  printf '#!/bin/sh\\necho N 6\\n' >runlevel
  cat >systemctl <<'END'
#!/bin/sh
(drbdsetup events2 --now >/run/before; ${stopShoald}; drbdsetup events2 --now >/run/ending; mv /run/ending /run/after) >/dev/null 2>&1 &
END
  chmod +x runlevel systemctl`;
const asService = ['setsid', '-f', 'sh', '-c', 'SYSTEMD_EXEC_PID=$$ PATH=/var/bin:$PATH exec "$@"', 'sh'];

/** Restarts the daemon so that it takes `shutDownCommand` for the host's shutdown. */
export async function runAsService(host: LabHost): Promise<void> {
  await host.exec('sh', '-ec', `${stopShoald}; ${serviceManager}`);
  await host.startShoald({ environment: asService });
}

export const shutDownCommand = '/var/bin/systemctl reboot';
