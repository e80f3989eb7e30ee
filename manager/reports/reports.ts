/**
 * Checks all that workers send to a manager's port, before any other code reads it. In: a method's path and its decoded request. Out: the request
 * without its wrong values, and the first field that was refused. Whose tasks and copies a report may concern is checked by its reader. Pure.
 */
import type { AssignmentsRequest } from '../../proto/generated/docker/swarmkit/v1/AssignmentsRequest.ts';
import type { HealthCheckRequest } from '../../proto/generated/docker/swarmkit/v1/HealthCheckRequest.ts';
import type { HeartbeatRequest } from '../../proto/generated/docker/swarmkit/v1/HeartbeatRequest.ts';
import type { NodeCertificateStatusRequest } from '../../proto/generated/docker/swarmkit/v1/NodeCertificateStatusRequest.ts';
import type { AnnounceRequest } from '../../proto/generated/shoal/v1/AnnounceRequest.ts';
import type { CleanupItems } from '../../proto/generated/shoal/v1/CleanupItems.ts';
import type { GreetRequest } from '../../proto/generated/shoal/v1/GreetRequest.ts';
import type { ReachRequest } from '../../proto/generated/shoal/v1/ReachRequest.ts';
import type { ReturnRequest } from '../../proto/generated/shoal/v1/ReturnRequest.ts';
import type { SessionHeartbeat } from '../../proto/generated/shoal/v1/SessionHeartbeat.ts';
import {
  anyValue,
  type Form,
  knownName,
  matching,
  maxWordLength,
  message,
  text,
  unused,
  word,
} from './forms.ts';
import { execReport, hostResponse, usageReport } from './host-forms.ts';
import { endpointsReport, routesReport } from './network-forms.ts';
import {
  issueNodeCertificateRequest,
  pem,
  publishLogsMessage,
  sessionRequest,
  updateTaskStatusRequest,
} from './session-forms.ts';
import { volumeReport } from './volume-forms.ts';

const swarmkit = '/docker.swarmkit.v1.';
const shoal = '/shoal.v1.';
export const sessionPath = `${swarmkit}Dispatcher/Session`;

/** The other methods are for managers, or have a request without fields. */
const formsByMethod = new Map<string, Form>([
  [sessionPath, sessionRequest],
  [`${swarmkit}Dispatcher/Heartbeat`, message<HeartbeatRequest>({ session_id: word })],
  [`${swarmkit}Dispatcher/UpdateTaskStatus`, updateTaskStatusRequest],
  [`${swarmkit}Dispatcher/Assignments`, message<AssignmentsRequest>({ session_id: word })],
  [`${swarmkit}Health/Check`, message<HealthCheckRequest>({ service: unused })],
  [`${swarmkit}LogBroker/PublishLogs`, publishLogsMessage],
  [`${swarmkit}NodeCA/IssueNodeCertificate`, issueNodeCertificateRequest],
  [`${swarmkit}NodeCA/NodeCertificateStatus`, message<NodeCertificateStatusRequest>({ node_id: word })],
  [`${shoal}Returning/Renew`, message<ReturnRequest>({ certificate: pem, csr: pem, signature: pem })],
  [
    `${shoal}Joining/Greet`,
    message<GreetRequest>({
      lacks_data_plane: anyValue,
      encryption_missing: text(1_024),
      encryption_cause: word,
    }),
  ],
  [`${shoal}Joining/Reach`, message<ReachRequest>({ address: matching(/^[\w.:%[\]-]+$/, maxWordLength) })],
  [`${shoal}Heartbeats/Exchange`, message<SessionHeartbeat>({ session_id: word, kind: knownName })],
  [
    `${shoal}Restart/Announce`,
    message<AnnounceRequest>({ session_id: word, host_stops: anyValue, leaves: anyValue }),
  ],
  [`${shoal}Endpoints/Watch`, endpointsReport],
  [`${shoal}Routes/Watch`, routesReport],
  [`${shoal}Volumes/Watch`, volumeReport],
  [`${shoal}Usage/Watch`, usageReport],
  [`${shoal}Exec/Carry`, execReport],
  [`${shoal}Maintenance/Watch`, hostResponse],
  // These items only return to the caller, which would delete any that were left out.
  [`${shoal}Maintenance/Needed`, message<CleanupItems>({ images: anyValue, task_ids: anyValue })],
]);

export interface CheckedReport {
  readonly request: unknown;
  /** For example `description.hostname`. It contains no text from the node. */
  readonly refusedField: string | undefined;
}

export function checkReport(methodPath: string, request: unknown): CheckedReport {
  const form = formsByMethod.get(methodPath);
  if (!form) return { request, refusedField: undefined };
  let refusedField: string | undefined;
  const checked = form(request, '', (field) => {
    refusedField ??= field.slice('.'.length);
  });
  return { request: checked, refusedField };
}
