/** A node's addresses: chosen when it creates or joins a cluster, and stored for its restarts. */
import { isIP } from 'node:net';
import { join } from 'node:path';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { readJsonFile, writeJsonFile } from '../../../proto/runtime/json-file.ts';
import { refuseNewerFormat } from '../../../proto/runtime/stored-format.ts';
import { guessAdvertiseAddress, hostOf, ofInterface, portOf, withPort } from '../host-addresses.ts';

/** A node's stored addresses. The listen and advertise addresses have the form host:port. */
export interface NodeSettings {
  readonly listenAddress: string;
  readonly advertiseAddress: string;
  /** The address for overlay traffic, without a port. Absent when it equals the advertised host. */
  readonly dataPathAddress?: string;
  /** The daemon's --advertise-addr at its last start, stored to detect a change. Empty without the flag. */
  readonly advertiseFlag?: string;
  /** Set when `swarm init` or `swarm join` named the advertised address. The node then never replaces it by itself. */
  readonly isAdvertiseGiven?: true;
}

export const settingsFile = 'node.json';

/** Tells the user what to write into a file that is missing or damaged. */
export const settingsExample =
  'write {"listenAddress":"HOST:PORT","advertiseAddress":"HOST:PORT"} into it, with this node\'s addresses';

/** Returns undefined if the file is missing. Throws 'corrupted' if it is damaged, and 'not-supported' if a newer version wrote it. */
export function readSettings(dataDir: string): Promise<NodeSettings | undefined> {
  const path = join(dataDir, settingsFile);
  return readJsonFile(path, settingsExample, (text) => {
    const read = JSON.parse(text) as Partial<NodeSettings> & { format?: unknown };
    refuseNewerFormat(path, read.format);
    return {
      listenAddress: withPort(String(read.listenAddress ?? ''), 'listenAddress'),
      advertiseAddress: withPort(String(read.advertiseAddress ?? ''), 'advertiseAddress'),
      ...(read.dataPathAddress ? { dataPathAddress: String(read.dataPathAddress) } : {}),
      ...(typeof read.advertiseFlag === 'string' ? { advertiseFlag: read.advertiseFlag } : {}),
      ...(read.isAdvertiseGiven ? { isAdvertiseGiven: true } : {}),
    };
  });
}

export function writeSettings(dataDir: string, settings: NodeSettings): Promise<void> {
  return writeJsonFile(join(dataDir, settingsFile), { format: 1, ...settings });
}

/** Docker's CLI always sends this default, which must not replace this daemon's --listen-addr. */
const stockListenAddress = '0.0.0.0:2377';

/** Whether a request names a node address other than the docker CLI's default. */
export function namesAddress(asked: {
  readonly ListenAddr?: string | undefined;
  readonly AdvertiseAddr?: string | undefined;
  readonly DataPathAddr?: string | undefined;
}): boolean {
  const listens = asked.ListenAddr && asked.ListenAddr !== stockListenAddress;
  return Boolean(listens || asked.AdvertiseAddr || asked.DataPathAddr);
}

/** Returns the addresses that a request asks for. Omitted addresses come from the daemon's flags. */
export function chooseSettings(
  asked: {
    readonly listen: string | undefined;
    readonly advertise: string | undefined;
    readonly dataPath?: string | undefined;
    /** The address from which this host reaches the managers that it joins. */
    readonly sourceAddress?: string | undefined;
  },
  flags: { readonly listenAddress: string; readonly advertiseAddress: string | undefined },
): NodeSettings {
  const isDefault = !asked.listen || asked.listen === stockListenAddress;
  const listenAddress = isDefault ? flags.listenAddress : listenOn(asked.listen);
  const advertiseAddress = advertised(asked.advertise, listenAddress, flags, asked.sourceAddress);
  const dataPath = asked.dataPath ? ofInterface(asked.dataPath, 'DataPathAddr') : '';
  const isOwn = dataPath === '' || dataPath === hostOf(advertiseAddress);
  if (!isOwn && isIP(dataPath) === 0) {
    throw new ShoalError(
      'invalid-argument',
      `DataPathAddr "${dataPath}" is neither an IP address nor a network interface of this machine`,
    );
  }
  return { listenAddress, advertiseAddress, ...(isOwn ? {} : { dataPathAddress: dataPath }) };
}

function listenOn(asked: string): string {
  return withPort(ofInterface(asked, 'ListenAddr'), 'ListenAddr');
}

/** Returns the advertised address. Its port defaults to the listening port. A port in --advertise-addr is used only if the node listens on --listen-addr. */
function advertised(
  asked: string | undefined,
  listenAddress: string,
  flags: { readonly listenAddress: string; readonly advertiseAddress: string | undefined },
  sourceAddress: string | undefined,
): string {
  const port = portOf(listenAddress);
  if (asked) return withPort(ofInterface(asked, 'AdvertiseAddr'), 'AdvertiseAddr', port);
  if (!flags.advertiseAddress) return guessAdvertiseAddress(listenAddress, sourceAddress);
  const flag = withPort(ofInterface(flags.advertiseAddress, '--advertise-addr'), '--advertise-addr', port);
  return listenAddress === flags.listenAddress ? flag : `${hostOf(flag)}:${port}`;
}
