/** The forms of what nodes send in SwarmKit's protocol: their descriptions, their tasks' states and logs, and requests for certificates. Pure. */
import type { ContainerExit__Output as ContainerExit } from '../../proto/generated/docker/swarmkit/v1/ContainerExit.ts';
import type { ContainerStatus } from '../../proto/generated/docker/swarmkit/v1/ContainerStatus.ts';
import type { DiscreteGenericResource } from '../../proto/generated/docker/swarmkit/v1/DiscreteGenericResource.ts';
import type { EngineDescription } from '../../proto/generated/docker/swarmkit/v1/EngineDescription.ts';
import type { GenericResource } from '../../proto/generated/docker/swarmkit/v1/GenericResource.ts';
import type { IssueNodeCertificateRequest } from '../../proto/generated/docker/swarmkit/v1/IssueNodeCertificateRequest.ts';
import type { ListeningPorts } from '../../proto/generated/docker/swarmkit/v1/ListeningPorts.ts';
import type { LogAttr } from '../../proto/generated/docker/swarmkit/v1/LogAttr.ts';
import type { LogContext } from '../../proto/generated/docker/swarmkit/v1/LogContext.ts';
import type { LogMessage } from '../../proto/generated/docker/swarmkit/v1/LogMessage.ts';
import type { NamedGenericResource } from '../../proto/generated/docker/swarmkit/v1/NamedGenericResource.ts';
import type { NodeDescription } from '../../proto/generated/docker/swarmkit/v1/NodeDescription.ts';
import type { NodeTLSInfo } from '../../proto/generated/docker/swarmkit/v1/NodeTLSInfo.ts';
import type { Platform } from '../../proto/generated/docker/swarmkit/v1/Platform.ts';
import type { PluginDescription } from '../../proto/generated/docker/swarmkit/v1/PluginDescription.ts';
import type { PortConfig } from '../../proto/generated/docker/swarmkit/v1/PortConfig.ts';
import type { PortStatus } from '../../proto/generated/docker/swarmkit/v1/PortStatus.ts';
import type { PublishLogsMessage } from '../../proto/generated/docker/swarmkit/v1/PublishLogsMessage.ts';
import type { Resources } from '../../proto/generated/docker/swarmkit/v1/Resources.ts';
import type { SessionRequest } from '../../proto/generated/docker/swarmkit/v1/SessionRequest.ts';
import type { TaskStatus } from '../../proto/generated/docker/swarmkit/v1/TaskStatus.ts';
import type {
  _docker_swarmkit_v1_UpdateTaskStatusRequest_TaskStatusUpdate as TaskStatusUpdate,
  UpdateTaskStatusRequest,
} from '../../proto/generated/docker/swarmkit/v1/UpdateTaskStatusRequest.ts';
import {
  bootIdLabel,
  daemonPortsLabel,
  daemonVersionLabel,
  dataPathLabel,
} from '../../proto/objects/node-labels.ts';
import { maxListeningPorts } from '../../proto/objects/task.ts';
import { maxImageVolumes } from '../../proto/volumes/kept-volumes.ts';
import {
  address,
  anyValue,
  atMostBytes,
  bytes,
  decimal,
  dictionary,
  type Form,
  hostname,
  knownName,
  list,
  message,
  path,
  port,
  text,
  unused,
  word,
} from './forms.ts';

export const pem = bytes(64 * 1024);
/** `dockerTime` ignores a time that is out of range. */
const time = anyValue;
const name = text(255);

/** The other labels are sentences, or belong to the engine's owner. */
const labelForms = new Map<string, Form>([
  [dataPathLabel, address],
  [daemonVersionLabel, word],
  [daemonPortsLabel, word],
  [bootIdLabel, word],
]);

const genericResource = message<GenericResource>({
  resource: anyValue,
  named_resource_spec: message<NamedGenericResource>({ kind: name, value: name }),
  discrete_resource_spec: message<DiscreteGenericResource>({ kind: name, value: decimal }),
});

const engine = message<EngineDescription>({
  engine_version: text(64),
  labels: dictionary(500, (key) => labelForms.get(key) ?? text(4_096)),
  plugins: list(200, message<PluginDescription>({ type: name, name })),
});

const description = message<NodeDescription>({
  hostname,
  platform: message<Platform>({ architecture: word, os: word }),
  resources: message<Resources>({
    nano_cpus: decimal,
    memory_bytes: decimal,
    generic: list(1_000, genericResource),
  }),
  engine: atMostBytes(256 * 1024, engine),
  tls_info: message<NodeTLSInfo>({ trust_root: pem, cert_issuer_subject: pem, cert_issuer_public_key: pem }),
  fips: unused,
  csi_info: unused,
});

export const sessionRequest = message<SessionRequest>({ description, session_id: word });

const boundPort = message<PortConfig>({
  name,
  protocol: knownName,
  target_port: port,
  published_port: port,
  publish_mode: knownName,
});

const containerExit = message<ContainerExit>({
  state: knownName,
  err: text(1_024),
  is_clean_exit: anyValue,
  ran_ms: anyValue,
  exit_code: anyValue,
  is_out_of_memory: anyValue,
  ended_at: time,
});

const taskStatus = message<TaskStatus>({
  timestamp: time,
  state: knownName,
  message: text(1_024),
  err: text(8_192),
  runtime_status: anyValue,
  container: message<ContainerStatus>({ container_id: word, pid: anyValue, exit_code: anyValue }),
  port_status: message<PortStatus>({ ports: list(65_535, boundPort) }),
  applied_by: unused,
  applied_at: unused,
  image_digests: list(100, word),
  image_volumes: list(maxImageVolumes, path),
  pull_warning: text(1_024),
  is_start_failure: anyValue,
  is_unhealthy: anyValue,
  has_failed_hook: anyValue,
  has_health_check: anyValue,
  is_clean_exit: anyValue,
  listening: message<ListeningPorts>({
    ports: list(maxListeningPorts, port),
    loopback_ports: list(maxListeningPorts, port),
  }),
  isolation_limit_ms: anyValue,
  is_interrupted: anyValue,
  round: anyValue,
  setbacks: anyValue,
  restart_count: anyValue,
  last_exit: containerExit,
  first_exit: containerExit,
  is_out_of_memory: anyValue,
  process_killed_at: time,
});

export const updateTaskStatusRequest = message<UpdateTaskStatusRequest>({
  session_id: word,
  updates: list(Infinity, message<TaskStatusUpdate>({ task_id: word, status: taskStatus })),
});

/** Lines are only passed on to their reader, so the size of a gRPC message is their limit. */
const logLine = message<LogMessage>({
  context: message<LogContext>({ service_id: word, node_id: unused, task_id: word }),
  timestamp: time,
  stream: knownName,
  data: anyValue,
  attrs: list(1_000, message<LogAttr>({ key: text(1_024), value: text(65_536) })),
  line_bytes: anyValue,
  line_nanos: anyValue,
});

export const publishLogsMessage = message<PublishLogsMessage>({
  subscription_id: word,
  messages: list(Infinity, logLine),
  close: anyValue,
});

export const issueNodeCertificateRequest = message<IssueNodeCertificateRequest>({
  role: unused,
  csr: pem,
  // Without its token, a request would count as a member's renewal.
  token: name,
  availability: knownName,
  node_id: word,
});
