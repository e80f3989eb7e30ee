/**
 * Real programs as images, which build.sh and build-servers.sh make out of Debian's packages. Every image also has busybox.
 *
 * - postgres: port 5432, trusts the user postgres from everywhere, data in /var/lib/postgresql/data; has psql, pg_isready, pg_dump, pg_dumpall and pgbench.
 * - postgres-18: the same with conda-forge's programs, and with its data below the volume /var/lib/postgresql.
 * - sqlite: has sqlite3.
 * - nginx: port 80, answers with its host name; /etc/nginx/conf.d/default.conf is the place for another server.
 * - redis: port 6379, data in /data; has redis-cli.
 * - mariadb: port 3306, data in /var/lib/mysql; needs MARIADB_ROOT_PASSWORD, MARIADB_DATABASE, MARIADB_USER and MARIADB_PASSWORD,
 *   and imports /docker-entrypoint-initdb.d/*.sql at its first start; has mariadb, mariadb-admin and mariadb-dump.
 * - rabbitmq: port 5672, user guest, data in /var/lib/rabbitmq; has amqp-declare-queue, amqp-publish and amqp-get.
 * - python: has python3 with alembic, psycopg2, redis and tornado.
 * - glibc-client, musl-client: `resolve NAME` prints the addresses from getaddrinfo, and `resolve NAME COUNT` the median
 *   latency in microseconds. glibc-client also has kdig.
 */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { repositoryRoot } from '../lab.ts';

export type RealImageName = 'postgres' | 'sqlite' | 'nginx' | 'redis' | 'glibc-client' | 'musl-client';

async function build(name: string, script = 'build.sh'): Promise<string> {
  const { stdout } = await promisify(execFile)(join(repositoryRoot, 'test/lab/images', script), [name]);
  return stdout.trim();
}

/** The path of a docker-archive with the tag `<name>:lab`, for `lab.script('image', 'nginx:lab', path)`. */
export function realImage(name: RealImageName): Promise<string> {
  return build(name);
}

/** Like `realImage`, for the large images that few tests need. */
export function serverImage(name: 'mariadb' | 'rabbitmq' | 'python' | 'postgres-18'): Promise<string> {
  return build(name, 'build-servers.sh');
}

/** The directory into which the packages docker-registry and apache2-utils are unpacked. */
export function registryPackages(): Promise<string> {
  return build('registry');
}

/** The directory into which the package openssh-server is unpacked. Installing it would make this machine an ssh server. */
export function sshServerPackages(): Promise<string> {
  return build('ssh-server');
}
