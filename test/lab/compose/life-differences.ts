/** The observations in which Shoal differs from Docker Compose. */

/** The keys are titles of observations. `reason` is a phrase of the sentence in `documentedDifferences` that explains the difference. */
export const knownDifferences: Readonly<Record<string, readonly [withShoal: string, reason: string]>> = {
  'the name of a container that is not healthy yet': [
    'exit 1',
    'reachable only after its health check has passed',
  ],
  '`up` in the foreground ends with its containers': ['exit 1, short-1  | done', 'also in the foreground'],
  '`up` after a mounted file has changed': ['start app, stop app', 'replaces the containers that mount them'],
  'an anonymous volume after `down` and `up`': ['b', 'outlives updates and `down`'],
  '`down -v` without a terminal': ['exit 2, volume: true', '`down -v` asks'],
  'a stopped service with `always` after a reboot': ['eager exited 0', 'also through updates and reboots'],
  '`cp` into a stopped container': ['exit 1', 'copies into running containers only'],
  '`run` without --rm': ['app exited 0', 'is removed when the command ends'],
  '`logs` after a container was replaced': ['out of web, out of web', 'includes the replaced containers'],
  'the columns of `ps`': [
    'NAME, IMAGE, SERVICE, NODE, CREATED, RESTARTS, STATUS, PORTS',
    'shows tasks, with their names and nodes',
  ],
  'the names in `ps`': [
    'reports_db.1, reports_web.1, reports_web.2',
    'shows tasks, with their names and nodes',
  ],
  'the columns of `ls`': ['NAME, STATUS, ORIGIN', 'has no column for the files'],
  '`cp` without a service': ['exit 2', 'Wrong usage exits with 2'],
  '`stop --timeout`': ['exit 2', 'have no `--timeout`'],
  '`run -d`': ['exit 2', 'has no `--detach`'],
};
