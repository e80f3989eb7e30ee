/** Generates the API reference. Paths and rights come from the managers' table, and descriptions from this file. */
import { requestRights } from '../../manager/api/access/request-rights.ts';
import { code, page, table } from './markdown.ts';

/** The requests that Docker's API lacks, by section. */
export const extensions: Record<string, Record<string, string>> = {
  Stacks: {
    'GET /stacks': 'Lists the stacks.',
    'GET /stacks/:name': 'Returns a stack with its objects.',
    'PUT /stacks/:name':
      'Deploys a compiled stack, completely or not at all. With `?partial=true`, only a changed service adds to the history. The services in `?keep=A,B` keep their versions of secrets and configs. List other services whose specs come from the cluster instead of the files in `?asDeployed=`, so that later deploys still keep their settings from flags. Later deploys also keep the label `shoal.volume.copies` of the services in `?copiesByFlag=`. The response has the `Changes` of each updated service. The body may have `Origin`, `Inputs`, `RollbackOnFailure` (true or false, as the two flags), and in `BackedUp` the volumes whose last snapshots belong to this deployment. With `Original`, which has the stored `Source` and its compiled `Services`, the running services get only the differences from those.',
    'POST /stacks/:name/plan': 'Plans that deploy.',
    'POST /stacks/:name/backup/prepare':
      'Records the data that this deploy would write to. Lists the `Volumes` to back up first, and the `Unsaved` data.',
    'GET /stacks/:name/history': 'Lists the deployments, each with its `Origin`, `Outcome` and `Backups`.',
    'GET /stacks/:name/logs':
      "Streams the logs of the stack's services, or of those in `?services=ID,ID`. It takes the parameters of a service's logs, and always sends frames. With `?details=changes`, a line's details are empty if they are those of the line before.",
    'GET /stacks/:name/top':
      "Returns the rows of `ps -ef` by task ID, for the stack's services or those in `?services=ID,ID`. For a task that is missing, ask `GET /containers/ID/top`.",
    'GET /stacks/:name/inputs':
      "Returns the `Repository` of the stack's last deploy and the names of its `Variables`, which a deploy sends as `Inputs`.",
    'GET /stacks/:name/images': "Lists the images for a Compose project's tags, also after its removal.",
    'POST /stacks/:name/images': 'Stores a list of `Image` and `Platforms` for those tags.',
    'POST /stacks/:name/rollback':
      'Rolls back to the deployment `?to=N`, or else to the last good one. Jobs run only with `?skipJobs=false`.',
    'POST /stacks/:name/rollback/plan': 'Plans that rollback.',
    'DELETE /stacks/:name': 'Removes a stack.',
    'POST /stacks/:name/remove/plan': 'Plans that removal, and lists the `Losses` and the `KeptVolumes`.',
  },
  'Services and tasks': {
    'POST /services/:id/plan': 'Plans an update of the service at `?version=V`.',
    'GET /services/:id/history': 'Lists the changes of a service.',
    'POST /services/:id/rollback': 'Rolls the service at `?version=V` back to the revision `?to=N`.',
    'POST /services/:id/rollback/plan': 'Plans that rollback.',
    'POST /services/:id/remove/plan':
      'Plans the removal of a service, and lists the `Losses` and the `KeptVolumes`.',
    'POST /services/:id/rebalance': 'Moves tasks to less loaded nodes. `?dry-run=true` only lists the moves.',
    'POST /services/rebalance': 'Does the same for all services.',
    'GET /services/:id/runs': "Returns a job's schedule and runs.",
    'POST /services/:id/end-runs':
      'Ends the unfinished runs of a scheduled job as failed. Its schedule continues.',
    'POST /services/:id/stop': 'Stops a service, which then has `IsStopped`.',
    'POST /services/:id/start': 'Starts a stopped service, and replicas that have exited.',
    'POST /services/:id/next-image':
      'Sets `NextImage` to `?step=build` or `pull` for the next `compose up`, or removes it.',
    'POST /services/run':
      'Creates a job for a one-off container from a `Service` or a `Spec`. Its task waits in the state `ready`.',
    'POST /services/:id/lease': 'Keeps that job for another 30 s.',
    'POST /tasks/:id/attach':
      "Creates an exec session for the program of that job's task, or of another service's running task. With `?resumable=true`, a job's session can continue an earlier one.",
    'POST /tasks/:id/start': "Starts the task of a one-off container's job.",
    'GET /services/:id/why': 'Explains the state of a service.',
    'GET /tasks/:id/why': 'Explains the state of a task.',
    'POST /tasks/:id/restart':
      'Restarts a replica, or starts one that has exited. With `no-deps`, it doesn’t wait for dependencies.',
    'POST /tasks/:id/exec':
      "Creates a command in a task, or with `ForwardPort` an HTTP/2 tunnel to that port. Continue with Docker's `/exec/:id/…` on the same manager.",
    'GET /exec/:id/ws':
      'Starts that command on a WebSocket. Binary messages carry its output, and a text message is an error.',
  },
  'Secrets and configs': {
    'POST /secrets/:id/versions':
      'Creates a new version from the body `{"Data": BASE64}`. Takes `?force=true`.',
    'POST /secrets/:id/rollback': 'Returns to the previous version. Takes `?force=true`.',
    'POST /secrets/:id/remove/plan': 'Plans the removal of a secret.',
    'POST /configs/:id/versions': 'Creates a new version from the body `{"Data": BASE64}`.',
    'POST /configs/:id/rollback': 'Returns to the previous version.',
    'POST /configs/:id/remove/plan': 'Plans the removal of a config.',
  },
  Volumes: {
    'GET /swarm/volumes': 'Lists the volumes. `?size=true` measures them.',
    'GET /swarm/volumes/:name': 'Returns a volume with its copies. `?size=true` measures them.',
    'DELETE /swarm/volumes/:name': 'Removes a volume. Takes `?force=true`.',
    'POST /swarm/volumes/:name/remove/plan': 'Plans that removal.',
    'GET /swarm/volume-copies': 'Lists the left-over data. `?size=true` measures it.',
    'DELETE /swarm/volumes/:name/copies/:node': 'Removes a left-over copy. Takes `?force=true`.',
    'POST /swarm/volumes/:name/assign':
      "Makes a node's copy the volume's data. The body has `Node` and `Empty`.",
    'POST /swarm/volumes/:name/move': 'Starts a move. The body has `Node`, `Force` and `With`.',
    'POST /swarm/volumes/:name/move/plan':
      'Plans that move, and lists the `Targets`. With `?drain=true`, the node’s volumes with earlier names count as moved.',
    'POST /swarm/volumes/:name/copy':
      'Starts a copy into the volume `To`, which has the operation. The body also has `Node`, `Force` and `MaxPause`.',
    'POST /swarm/volumes/:name/update': 'Starts a conversion. The body has `Copies`, which is 1 or 2.',
    'POST /swarm/volumes/:name/cancel': "Cancels the volume's operation.",
    'POST /swarm/volumes/:name/import':
      'Fills a volume from the tar file in the body. Takes `?node=N&force=true`, and `size=BYTES` to give a replicated volume room for the data. With `if-unwritten=MOUNT_POINTS`, a JSON list, it fails unless the volume still has the last sent version.',
    'GET /swarm/volumes/:name/sent':
      'Lists the versions of a mounted path that `compose up` has sent to the volume.',
    'POST /swarm/volumes/:name/sent':
      'Adds the body’s `Version` to that list. Without one, `compose up` keeps the volume’s data from now on.',
    'POST /swarm/volumes/:name/compare':
      'Returns the one of the body’s `Digests` that the data has. Empty files at the `MountPoints` don’t count.',
    'POST /swarm/volumes/:name/export': 'Returns the data as a tar file. Takes `?stop=true` or `?live=true`.',
    'POST /swarm/volumes/:name/backup':
      'Starts a backup. Takes `?check=all` or `?check=repair`. With `?deploy=true`, mounts without a record don’t fail it. `?with=A,B` adds volumes of the same node, if no service mounts any of them.',
    'GET /swarm/volumes/:name/snapshots': 'Lists the backups. `?node=N` chooses the node that reads them.',
    'POST /swarm/volumes/:name/restore':
      'Starts a restore. The body has `Snapshot`, `Node`, `As`, `Force`, `Alone` and `With`.',
    'POST /swarm/volumes/:name/restore/plan': 'Plans that restore.',
    'POST /swarm/volumes/host-paths': 'Asks the nodes for the `Paths` and `Volumes` of a Compose `Project`.',
    'POST /swarm/volumes/of-images': 'Asks the nodes which volumes the `Images` declare.',
    'POST /swarm/volumes/of-images/pull': 'Does the same, and pulls the images that no node has.',
  },
  Images: {
    'GET /swarm/images': "Lists the pushed images. `?copies=true` counts the managers' copies.",
    'GET /swarm/images/outdated': 'Asks the registries whether each service runs the image of its tag.',
    'POST /swarm/images/missing': 'Begins a push: returns which of the `Digests` the cluster lacks.',
    'PUT /swarm/images/blobs/:digest': 'Stores a blob of `?size=N` bytes.',
    'POST /swarm/images': 'Ends a push: records the image.',
    'DELETE /swarm/images': 'Removes the image `?name=NAME`.',
    'GET /distribution/shoal.internal/*name/json': 'Returns the digest and platform of a pushed image.',
  },
  'Routes and networks': {
    'GET /swarm/routes': 'Lists the routes and their certificates.',
    'GET /swarm/routes/logs':
      'Lists recent requests, by `host`, `status`, `since`, `until` and `tail`. `cursor` continues after a response.',
    'POST /services/:id/routes/retry': 'Repeats the failed order of a certificate for `?host=HOST`.',
    'POST /swarm/routes/renew': 'Orders new certificates for `?hosts=HOST,…` or `?all=true`.',
    'GET /networks/:id/endpoints': 'Lists the endpoints of a network.',
    'POST /networks/:id/grow':
      'Replaces the ingress network by a larger one. The body may have `Subnets` and `EnableIPv6`.',
    'POST /networks/:id/remove/plan': 'Plans the removal of a network.',
    'GET /tasks/:id/trace': 'Traces a connection from a task to `?to=SERVICE:PORT`. Takes `?ipv6=true`.',
    'GET /nodes/:id/trace': "Traces a connection to the node's published `?port=PORT`. Takes `?ipv6=true`.",
    'GET /nodes/:id/network-difference': "Compares the node's kernel with the desired state of its networks.",
  },
  'Cluster and nodes': {
    'POST /swarm/backup':
      "Returns a backup of the cluster's state. `X-Shoal-Backup-Key` can carry its key in base64. `?format=2` allows format 2, whose key takes longer to guess.",
    'POST /swarm/backups': 'Sends such a backup to the backup target. Takes `?check=all` or `?check=repair`.',
    'POST /swarm/restore':
      'Restores the backup in the body, with the same header. Takes `listenAddr`, `advertiseAddr`, `availability` and `awaitNodesMs`.',
    'POST /swarm/import': 'Creates the objects that `shoal import` has read from a Docker Swarm.',
    'POST /swarm/leave/undo': 'Brings back the state `?name=TIME` of a manager that has left.',
    'POST /nodes/:id/promote': 'Promotes a node, and demotes the manager `?demote=NODE` in the same change.',
    'POST /nodes/:id/remove/plan': 'Plans the removal of a node.',
    'GET /nodes/:id/cleanup-plan': 'Lists what the cleanup policy `?after=168h&min-free=20` would remove.',
    'POST /nodes/:id/prune-images': 'Removes the untagged images that nothing needs.',
    'POST /nodes/:id/reboot':
      'Reboots the host of a node that has the label `shoal.reboot`. `?force=true` accepts the loss of the quorum.',
    'POST /nodes/:id/renew-certificate': "Renews the node's certificate.",
  },
  Monitoring: {
    'GET /swarm/problems': 'Lists the [problems](../../manager/problems/README.md#the-json-format).',
    'GET /swarm/diagnosis':
      'Runs the [tests of the hosts](../../manager/problems/README.md#tests-of-the-hosts) unless `stored=true`, and returns the `Problems` that `doctor` prints.',
    'GET /swarm/what-if':
      'Says [what the loss of each node would do](../../manager/what-if/README.md#the-json-format). Takes `?nodes=A,B` and `?stack=NAME`.',
    'GET /swarm/checks':
      'Runs the same tests, and returns their measurements. `wireguard=true` includes the ports of WireGuard while nothing is encrypted.',
    'GET /swarm/overview': 'Streams [summaries of all objects](#the-overview).',
    'GET /swarm/progress': 'Streams [the progress of a deploy](#progress), or of single services.',
    'GET /swarm/usage':
      'Returns the `History` of CPU and memory, for all tasks or by `service`, `stack` or `node`. `Latest` is by node ID and service ID.',
    'GET /swarm/webhooks': 'Lists the webhooks.',
    'POST /swarm/webhooks': 'Adds a webhook. The body has `URL`, `Name` and `Format`.',
    'POST /swarm/webhooks/test': 'Sends a test message to all webhooks, or to `?name=NAME`.',
    'DELETE /swarm/webhooks/:name': 'Removes a webhook.',
  },
  Users: {
    'GET /users': 'Lists the users.',
    'GET /users/me': 'Returns the caller.',
    'POST /users/create': 'Creates a user. The body has `Name`, and the fields of `update` and `renew`.',
    'POST /users/:name/update': 'Sets the `Role`, `Stacks` and `Grants` in the body.',
    'POST /users/:name/renew':
      'Issues a certificate. The body has `Request` (a certificate request in PEM), `Expiry` (nanoseconds) and `Endpoint`.',
    'DELETE /users/:name': 'Removes a user.',
    'POST /users/:name/remove/plan': 'Plans that removal.',
    'GET /audit': 'Returns the audit log. Takes `since`, `until`, `user`, `object`, `result` and `limit`.',
  },
};

export function apiPage(): string {
  const row = (request: string) => [code(request), code(requestRights[request])];
  const ofDocker = Object.keys(requestRights).filter((request) =>
    Object.values(extensions).every((section) => !(request in section)),
  );
  return page(
    'API',
    "Shoal serves Docker's Engine API and the requests on this page, on the same socket:",
    '    curl --unix-socket /run/shoal/shoal.sock http://localhost/swarm/problems',
    "A certificate that is not accepted gets the status 401, and a [user](../access.md) without the request's right gets 403:",
    `- \`view\`: every user has this right, and sees the objects of the user's stacks.
- \`view-all\`: users who are not limited to stacks have this right.
- \`deploy\` and \`admin\` are the roles, and \`engine\` is the grant of that name.`,
    ...Object.entries(extensions).flatMap(([heading, section]) => [
      `## ${heading}`,
      table(
        ['request', 'right', 'description'],
        Object.entries(section).map(([request, text]) => [...row(request), text]),
      ),
    ]),
    '## Plans',
    "A plan takes the parameters and body of its request, and changes nothing. Pass the plan's `Version` as `?planVersion=` to a removal, to a stack's deploy or rollback, or to a volume's move or restore. That request then fails if it would no longer do what the plan showed. Plans for objects other than services and stacks are `{Version, Effects, Refusal}`.",
    '## The overview',
    '`GET /swarm/overview` returns lines of `{Changed, Removed, More}`, with nodes, services, networks, secrets and unfinished tasks grouped by kind. The overview is complete at the first line with `More: false`. With `?follow=1`, changes follow, and an empty change every 2 s. The tasks of a removed service count as removed. When the stream ends, discard your state and request it again.',
    '## Progress',
    '`GET /swarm/progress?stack=NAME` returns `{At, State, Services, Deployment}`. `State` is `waiting`, `ready` or `failed`, and describes the services at this moment. `Deployment.Outcome` is what the history says. Each service has its own `State`, the counts `Done` and `Total`, its `Replicas`, and a `Reason` and `Advice` if it has a `Fault`. `services=web,db` selects services of the stack. Without `stack`, it takes their IDs.',
    'With `follow=1`, a line follows each change, and at least one each second. A stream lists the replicas only of services that have at most 20. With a `goal`, the stream ends after its first line that is not `waiting`. If it ends earlier, request it again. The goal is `started` as for `compose up -d`, `healthy` as for `--wait`, `converged` as for `service update`, `restarted` as after a move of a volume, `exited`, or the `outcome` of the deployment. Pass the `Deployment` of your deploy as `deployment=NUMBER`.',
    "## Docker's requests",
    "The cluster answers these requests of Docker's API. All others go to the node's engine and need the right `engine`, except for `POST /auth` and `GET /distribution/…`, which need `deploy`.",
    table(['request', 'right'], ofDocker.map(row)),
  );
}
