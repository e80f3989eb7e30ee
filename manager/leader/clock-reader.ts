/**
 * Reads the clock of another manager over the network. If the clocks differ so much that one side rejects the other's certificate, no request is
 * possible. The difference is then estimated from the dates in the other manager's certificate.
 */
import { connect } from 'node:tls';
import type { NodeIdentity, RpcChannel } from '../../proto/rpc/grpc.ts';
import { agentKeepalive } from '../../proto/rpc/keepalive.ts';
import { managerChannel } from '../../proto/rpc/manager-channel.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import { splitHostPort } from '../../proto/syntax/host-port.ts';
import { backdateMs } from '../ca/root.ts';
import type { ClockReading } from './clock-differences.ts';
import type { ClockReader } from './clock-monitor.ts';

const timeoutMs = 3_000;
const exactEnoughMs = 10;
/** TLS errors for certificates that have a valid signature but are expired or not yet valid. */
const dateErrors: ReadonlySet<unknown> = new Set(['CERT_NOT_YET_VALID', 'CERT_HAS_EXPIRED']);

/**
 * `identity` returns this manager's present certificate and trusted roots. Connections stay open between readings,
 * because a TLS handshake costs both sides many times as much as a reading.
 */
export function clockReader(identity: () => NodeIdentity, clock: Clock): ClockReader {
  const open = new Map<string, { readonly channel: RpcChannel; readonly identity: NodeIdentity }>();
  const close = (address: string): void => {
    open.get(address)?.channel.close();
    open.delete(address);
  };
  const channelTo = (address: string, own: NodeIdentity): RpcChannel => {
    const kept = open.get(address);
    if (kept?.identity === own) return kept.channel;
    close(address);
    // Infrequent keepalive pings are enough, because a failed reading closes the connection.
    const channel = managerChannel(address, own, agentKeepalive);
    open.set(address, { channel, identity: own });
    return channel;
  };
  return {
    async read(address) {
      try {
        return await readClock(channelTo(address, identity()), clock);
      } catch {
        close(address);
        const reading = await estimateClock(address, identity().rootsPem, clock);
        return reading && { ...reading, isEstimate: true };
      }
    },
    keepOnly(addresses) {
      for (const address of open.keys()) if (!addresses.includes(address)) close(address);
    },
  };
}

async function readClock(channel: RpcChannel, clock: Clock): Promise<ClockReading> {
  const measure = async (): Promise<ClockReading> => {
    const [now, startedMs] = [clock.now(), clock.monotonicMs()];
    const { now_ms } = await channel.call('WallClock', 'Read', {}, { deadline: now + timeoutMs });
    const halfMs = (clock.monotonicMs() - startedMs) / 2;
    return { aheadMs: Number(now_ms) - now - halfMs, withinMs: halfMs };
  };
  const first = await measure();
  // A slow call may have included the connection setup, so measure again.
  return first.withinMs <= exactEnoughMs ? first : measure();
}

/**
 * Estimates a manager's clock from the start date of its certificate. This works because a manager issues itself a new certificate whenever its own
 * clock says that the certificate is expired or not yet valid.
 */
function estimateClock(address: string, ca: string, clock: Clock): Promise<ClockReading | undefined> {
  return new Promise((resolve) => {
    const socket = connect({
      ...splitHostPort(address),
      servername: 'swarm-manager',
      ALPNProtocols: ['h2'],
      minVersion: 'TLSv1.3',
      ca,
      // Only the certificate's dates are read, and no data is sent.
      rejectUnauthorized: false,
    });
    const finish = (reading?: ClockReading): void => {
      timer.cancel();
      socket.destroy();
      resolve(reading);
    };
    const timer = clock.after(timeoutMs, () => finish());
    socket.on('error', () => finish());
    socket.on('secureConnect', () => {
      if (!dateErrors.has(socket.authorizationError)) return finish();
      const issuedMs = Date.parse(socket.getPeerCertificate().valid_from) + backdateMs;
      finish({ aheadMs: issuedMs - clock.now(), withinMs: 0 });
    });
  });
}
