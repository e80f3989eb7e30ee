/**
 * The data plane's stream to the managers. In: updates of endpoints and diagnostic queries. Out: the data plane's
 * reports and answers.
 */
import type { ClockAndLog } from '../../proto/runtime/runtime.ts';
import { type AgentStream, ReconnectingStream } from '../reconnecting-stream.ts';
import type { DataPlane } from './data-plane.ts';

export type EndpointsListener = Pick<DataPlane, 'connect' | 'follow' | 'answer'> &
  Partial<Pick<DataPlane, 'endSessions'>>;

export function endpointsStream(dataPlane: EndpointsListener, runtime: ClockAndLog): AgentStream {
  return new ReconnectingStream('Endpoints/Watch', runtime, {
    onOpen: ({ send }) => dataPlane.connect(send),
    onMessage: (update) => {
      if (update.question) return dataPlane.answer(update.question);
      return update.stopping_addresses?.length
        ? dataPlane.endSessions?.(update.stopping_addresses)
        : dataPlane.follow(update);
    },
    onClose: () => dataPlane.connect(undefined),
  });
}
