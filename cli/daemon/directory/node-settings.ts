/** A node's addresses: chosen when it creates or joins a cluster, and stored for its restarts. */
import { isIP } from 'node:net';
import { join } from 'node:path';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { readJsonFile, writeJsonFile } from '../../../proto/runtime/json-file.ts';
import { refuseNewerFormat } from '../../../proto/runtime/stored-format.ts';
import { guessAdvertiseAddress, hostOf, ofInterface, portOf, withPort } from '../host-addresses.ts';

/** Listen and advertise address are host:port. */
export interface NodeSettings {
  readonly listenAddress: string;
  readonly advertiseAddress: string;
  /** Host only; absent where it is the advertised one. */
  readonly dataPathAddress?: string;
  /** The daemon's --advertise-addr at its last start, by which a change is noticed; empty without the flag. */
  readonly advertiseFlag?: string;
}

export const settingsFile = 'node.json';

/** Tells the user what to write into a file that is missing or damaged. */
export const settingsExample =
  'write {"listenAddress":"HOST:PORT","advertiseAddress":"HOST:PORT"} into it, with this node\'s addresses';

/**
 * Undefined when there is no file. Throws 'corrupted' when it is damaged, and 'not-supported' when a newer version
 * wrote it.
 */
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
    };
  });
}

export function writeSettings(dataDir: string, settings: NodeSettings): Promise<void> {
  return writeJsonFile(join(dataDir, settingsFile), { format: 1, ...settings });
}

/** Docker's CLI always sends this default, which must not replace this daemon's --listen-addr. */
const stockListenAddress = '0.0.0.0:2377';

/** Whether a request names an address of the node other than that default. */
export function namesAddress(asked: {
  readonly ListenAddr?: string | undefined;
  readonly AdvertiseAddr?: string | undefined;
  readonly DataPathAddr?: string | undefined;
}): boolean {
  const listens = asked.ListenAddr && asked.ListenAddr !== stockListenAddress;
  return Boolean(listens || asked.AdvertiseAddr || asked.DataPathAddr);
}

/** The addresses that a request asks for; those that it leaves open come from the daemon's flags. */
export function chooseSettings(
  asked: {
    readonly listen: string | undefined;
    readonly advertise: string | undefined;
    readonly dataPath?: string | undefined;
    /** This host's address towards the managers that it joins. */
    readonly routeSource?: string | undefined;
  },
  flags: { readonly listenAddress: string; readonly advertiseAddress: string | undefined },
): NodeSettings {
  const isDefault = !asked.listen || asked.listen === stockListenAddress;
  const listenAddress = isDefault ? flags.listenAddress : listenOn(asked.listen);
  const advertiseAddress = advertised(asked.advertise, listenAddress, flags, asked.routeSource);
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

/** The port is the listening one unless the address names another; that of --advertise-addr counts only with --listen-addr's. */
function advertised(
  asked: string | undefined,
  listenAddress: string,
  flags: { readonly listenAddress: string; readonly advertiseAddress: string | undefined },
  routeSource: string | undefined,
): string {
  const port = portOf(listenAddress);
  if (asked) return withPort(ofInterface(asked, 'AdvertiseAddr'), 'AdvertiseAddr', port);
  if (!flags.advertiseAddress) return guessAdvertiseAddress(listenAddress, routeSource);
  const flag = withPort(ofInterface(flags.advertiseAddress, '--advertise-addr'), '--advertise-addr', port);
  return listenAddress === flags.listenAddress ? flag : `${hostOf(flag)}:${port}`;
}
