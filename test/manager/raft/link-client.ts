/** Opens a Raft link to a manager's port without running a member, so that tests can see what the port sends. */
import { realClock } from '../../../cli/runtime.ts';
import { decodeFrame, type Frame } from '../../../manager/raft/transport/frame.ts';
import { type NodeIdentity, openLink } from '../../../proto/rpc/grpc.ts';
import type { Link } from '../../../proto/rpc/link.ts';

export interface LinkClient {
  readonly link: Link;
  /** The first received frame. */
  readonly heard: Promise<Frame>;
  /** Resolves with the reason why the link closed, including the peer's reason if the peer sent one. */
  readonly ended: Promise<string>;
}

/** Opens a link to `address` as `identity`. */
export function linkTo(address: string, identity: NodeIdentity): LinkClient {
  const link = openLink(address, {
    identity,
    roots: identity.rootsPem,
    serverName: 'swarm-manager',
    clock: realClock,
  });
  let refusal: string | undefined;
  let hear: (frame: Frame) => void = () => {};
  const heard = new Promise<Frame>((resolve) => {
    hear = resolve;
  });
  const ended = new Promise<string>((resolve) => {
    link.start({
      frame: (bytes) => {
        const frame = decodeFrame(bytes);
        if (frame.kind === 'refusal') refusal = frame.error.message;
        hear(frame);
      },
      closed: (problem) => resolve(refusal ?? problem),
    });
  });
  return { link, heard, ended };
}
