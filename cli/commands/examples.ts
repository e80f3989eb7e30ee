/** Examples for the most used commands, keyed by command path. `--help` and the reference show them. */
export const examples: Record<string, readonly { comment: string; command: string }[]> = {
  setup: [
    {
      comment: 'Make three hosts a cluster',
      command: 'shoal setup root@192.0.2.11 root@192.0.2.12 admin@192.0.2.13',
    },
    {
      comment: 'Add a host to the cluster of the first host',
      command: 'shoal setup --open-ports root@192.0.2.11 root@192.0.2.14',
    },
    {
      comment: 'See what a takeover of a Docker Swarm would move',
      command: 'shoal setup --from-swarm --dry-run root@192.0.2.11 root@192.0.2.12',
    },
    {
      comment: "Upgrade to this client's release",
      command: 'shoal setup --upgrade root@192.0.2.11 root@192.0.2.12 admin@192.0.2.13',
    },
  ],
  'swarm init': [
    { comment: 'Create a cluster', command: 'shoal swarm init --advertise-addr 192.0.2.11' },
    {
      comment: "Also get HTTPS certificates for routes from Let's Encrypt",
      command: 'shoal swarm init --acme-email ops@example.com --acme-agree',
    },
  ],
  'swarm join': [
    {
      comment: 'Join with the token that "shoal swarm join-token worker" prints',
      command: 'shoal swarm join --token SWMTKN-1-TOKEN 192.0.2.11:2377',
    },
  ],
  'swarm update': [
    {
      comment: "Get HTTPS certificates for routes from Let's Encrypt",
      command: 'shoal swarm update --acme-email ops@example.com --acme-agree',
    },
    {
      comment: 'Send backups to S3, with the keys in the secret "backup"',
      command: 'shoal swarm update --backup-target s3:https://s3.example.com/shoal --backup-secret backup',
    },
  ],
  'node update': [
    { comment: 'Let a drained node run tasks again', command: 'shoal node update --availability active h2' },
    {
      comment: 'Add a label for placement constraints',
      command: 'shoal node update --label-add disk=ssd h2',
    },
  ],
  'node drain': [
    {
      comment: 'Move all tasks off a node, and wait until it is empty',
      command: 'shoal node drain --wait h2',
    },
    { comment: "Also move the node's volumes", command: 'shoal node drain --wait --move-volumes h2' },
  ],
  'node reboot': [
    { comment: 'Reboot all hosts, one at a time', command: 'shoal node reboot --all' },
    { comment: 'See which services a reboot would stop', command: 'shoal node reboot --dry-run h2' },
  ],
  'node what-if': [
    { comment: 'See which services would survive the loss of each node', command: 'shoal node what-if' },
    { comment: 'Ask about one node and one project', command: 'shoal node what-if h2 --stack shop' },
  ],
  'service create': [
    {
      comment: 'Run three replicas, reachable on port 8080 of every node',
      command: 'shoal service create --name web --replicas 3 --publish 8080:80 nginx',
    },
    {
      comment: 'Serve a host name over HTTP and HTTPS',
      command: 'shoal service create --name shop --route shop.example.com=3000 shop:1',
    },
    {
      comment: 'Keep data in a volume',
      command: 'shoal service create --name cache --mount source=cache,target=/data redis',
    },
    {
      comment: 'Run a job every night',
      command: "shoal service create --name report --mode replicated-job --cron '0 3 * * *' report:1",
    },
  ],
  'service update': [
    {
      comment: 'Roll out a new image, and roll back if it fails',
      command: 'shoal service update --image shop:2 --update-failure-action rollback shop',
    },
    {
      comment: 'Show what a change would do',
      command: 'shoal service update --dry-run --env-add LOG_LEVEL=debug shop',
    },
    { comment: 'Restart all tasks', command: 'shoal service update --force shop' },
  ],
  'service ps': [
    {
      comment: 'List only the tasks that should be running',
      command: 'shoal service ps --filter desired-state=running web',
    },
    { comment: 'Show complete error messages', command: 'shoal service ps --no-trunc web' },
  ],
  'service logs': [
    { comment: 'Follow the logs of all tasks', command: 'shoal service logs --follow --tail 20 web' },
    { comment: 'Show the last ten minutes', command: 'shoal service logs --since 10m --timestamps web' },
  ],
  'service scale': [{ comment: 'Scale two services', command: 'shoal service scale web=5 worker=2' }],
  'service rollback': [
    { comment: 'Return to the previous configuration', command: 'shoal service rollback web' },
    {
      comment: 'Return to a revision that "shoal service history web" lists',
      command: 'shoal service rollback --to 3 web',
    },
  ],
  'service forward': [
    { comment: 'Reach an unpublished database at 127.0.0.1:5432', command: 'shoal service forward db 5432' },
    { comment: 'Use another local port', command: 'shoal service forward db 15432:5432' },
  ],
  'service why': [{ comment: 'Find out why tasks are pending or failing', command: 'shoal service why web' }],
  'task exec': [
    {
      comment: 'Open a shell in replica 3, on whichever node it runs',
      command: 'shoal task exec -it web.3 sh',
    },
  ],
  'stack deploy': [
    { comment: 'Deploy or update a stack', command: 'shoal stack deploy -c compose.yml shop' },
    {
      comment: 'Merge two files, and remove services that are in neither',
      command: 'shoal stack deploy -c compose.yml -c production.yml --prune shop',
    },
  ],
  'compose up': [
    { comment: 'Build the images, and deploy what has changed', command: 'shoal compose up --build -d' },
    { comment: 'Show the plan without deploying', command: 'shoal compose up --dry-run' },
    { comment: 'Deploy, and wait until the services are healthy', command: 'shoal compose up --wait' },
  ],
  'secret create': [
    { comment: 'Create a secret from a file', command: 'shoal secret create db-password password.txt' },
    {
      comment: 'Create a secret from standard input',
      command: 'openssl rand -hex 32 | shoal secret create session-key -',
    },
  ],
  'volume move': [
    { comment: 'Move a volume and its tasks to the node h3', command: 'shoal volume move shop_db h3' },
  ],
  'volume copy': [
    {
      comment: 'Replace the data of staging with that of production',
      command: 'shoal volume copy --force shop_db shop-staging_db',
    },
  ],
  'volume restore': [
    { comment: 'Replace the data with the latest backup', command: 'shoal volume restore --force shop_db' },
    {
      comment: 'Restore a backup from "shoal volume snapshots" into a new volume',
      command: 'shoal volume restore --as shop_copy --node h2 shop_db 6b1f02c4',
    },
  ],
  'user create': [
    { comment: 'Let CI deploy one stack', command: 'shoal user create ci --role deploy --stack shop' },
    {
      comment: 'Give read-only access, also to the dashboard',
      command: 'shoal user create oncall --role view --browser oncall.p12',
    },
  ],
  doctor: [
    { comment: 'Check the cluster and its hosts', command: 'shoal doctor' },
    { comment: 'Check a cluster from your own machine', command: 'shoal -H ssh://root@m1 doctor' },
  ],
};
