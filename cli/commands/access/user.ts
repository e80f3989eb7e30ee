/** shoal user: manages the users who may access the cluster from other machines, and their permissions. */

import { spawnSync } from 'node:child_process';
import { createPrivateKey } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Command, Option } from 'commander';
import type { IssuedResponse, UserResponse } from '../../../proto/api/users.ts';
import { isPrivateAddress } from '../../../proto/networks/nat.ts';
import { grantForms, type UserRole, userRoles } from '../../../proto/objects/access.ts';
import { newTokenSecret } from '../../../proto/pki/credentials.ts';
import { dockerContext } from '../../../proto/pki/docker-context.ts';
import { replaceFile } from '../../../proto/runtime/durable-file.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { withoutBrackets } from '../../../proto/syntax/host-port.ts';
import { naturalOrder } from '../../../proto/syntax/natural-order.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { type Context, collect, listCommand } from '../../client/command-context.ts';
import { parseDuration } from '../../flags/value-parsers.ts';
import { type Column, type ListOptions, print, printList, printNote } from '../../output/output.ts';
import { realRandom } from '../../runtime.ts';
import { UsageError } from '../../usage-error.ts';
import { addRemove } from '../removal.ts';

interface CertificateFlags {
  readonly endpoint?: string;
  readonly expiry: string;
  readonly output?: string;
  readonly browser?: string;
}

type UpdateFlags = { role?: UserRole; allStacks?: boolean } & Partial<
  Record<`${'stack' | 'grant'}${'Add' | 'Rm'}`, string[]>
>;

const roleOption = () => new Option('--role <role>', 'role of the user').choices(userRoles);
const pathOf = (name: string, verb: string) => `/users/${encodeURIComponent(name)}/${verb}`;

export function addUserCommands(program: Command, context: Context): void {
  const user = program.command('user').description('manage users and their permissions');
  certificateOptions(
    user.command('create').description('create a user, and a file for "shoal context import"'),
  )
    .addOption(roleOption().makeOptionMandatory())
    .option(
      '--stack <name...>',
      'limit the user to these stacks, or patterns such as "shop-pr-*" (default: all)',
    )
    .option('--grant <grant>', `extra permission for the deploy role: ${grantForms}`, collect)
    .action(
      (Name: string, flags: CertificateFlags & { role: UserRole; stack?: string[]; grant?: string[] }) => {
        const rights = { Name, Role: flags.role, Stacks: flags.stack, Grants: flags.grant };
        return issue(context, Name, flags, (body) =>
          context.client().post('/users/create', { ...rights, ...body }),
        );
      },
    );
  certificateOptions(
    user.command('renew').description('issue a new certificate and revoke the old certificate'),
  ).action((name: string, flags: CertificateFlags) =>
    issue(context, name, flags, (body) => context.client().post(pathOf(name, 'renew'), body)),
  );
  user
    .command('update')
    .description("update a user's permissions; the certificate stays valid")
    .argument('<name>')
    .addOption(roleOption())
    .option(
      '--stack-add <name>',
      'allow a stack or a pattern; a user who had access to all stacks is then limited to it',
      collect,
    )
    .option('--stack-rm <name>', 'remove a stack', collect)
    .addOption(new Option('--all-stacks', 'allow all stacks').conflicts(['stackAdd', 'stackRm']))
    .option('--grant-add <grant>', `add a grant: ${grantForms}`, collect)
    .option('--grant-rm <grant>', 'remove a grant', collect)
    .action((name: string, flags: UpdateFlags) => update(context, name, flags));
  listCommand(user, 'list users', { quiet: 'names' }).action(async (flags: ListOptions) => {
    const users = await context.client().get<UserResponse[]>('/users');
    users.sort((a, b) => naturalOrder(a.Name, b.Name));
    printList(users, columns(context.clock.now()), (row) => row.Name, flags);
  });
  addRemove(user, context, '/users');
}

function certificateOptions(command: Command): Command {
  return command
    .argument('<name>')
    .option('--endpoint <host:port>', 'manager address for the user (default: unchanged, or this manager)')
    .option('--expiry <duration>', 'how long the certificate is valid', '8760h')
    .option('-o, --output <file>', 'file to write (default: NAME.dockercontext)')
    .option('--browser <file>', 'also write the certificate for a browser (PKCS #12)');
}

async function issue(
  context: Context,
  name: string,
  flags: CertificateFlags,
  send: (body: object) => Promise<IssuedResponse>,
): Promise<void> {
  const { browser, output = `${name}.dockercontext` } = flags;
  const Expiry = parseDuration(flags.expiry, '--expiry');
  // A missing openssl must fail the command before a certificate is issued.
  if (browser) openssl(['version']);
  // Imported on demand, so that other commands don't load the X.509 library.
  const { requestPem, keyPem } = await (await import('../../../proto/pki/x509.ts')).makeRequest();
  // Projects that have x-shoal-context need the same name on every machine. It is read first, because the caller may be renewing its own certificate.
  const cluster = (await context.client().identity()).name ?? 'shoal';
  const paths = browser ? [output, browser] : [output];
  const issued = await withNewFiles(paths, () =>
    send({ Request: requestPem, Expiry, Endpoint: flags.endpoint }),
  );
  await replaceFile(output, await dockerContext(issued, keyPem));
  print(
    `Wrote ${output}: the key of user ${name} for tcp://${issued.Endpoint}, valid until ${issued.ExpiresAt.slice(0, 10)}.`,
  );
  print(
    `Give the file only to that user, and delete your copy. On that user's machine:\n\n    shoal context import ${cluster} ${output} && shoal --context ${cluster} service ls\n\nThe docker CLI can then use the same context. Without shoal, run "docker context import ${cluster} ${output}".`,
  );
  if (browser) {
    const password = newTokenSecret(realRandom);
    await replaceFile(browser, browserFile(issued, keyPem, password));
    print(`\nWrote ${browser} for a browser. Its password is ${password}`);
  }
  if (!flags.endpoint && isPrivateAddress(withoutBrackets(issued.Endpoint.replace(/:\d+$/, ''))))
    printNote(
      `Note: ${issued.Endpoint} is a private address. For a user on another network, such as a hosted CI job, delete ${output} and run "${shoal} user renew ${name} --endpoint PUBLIC-ADDRESS:PORT", so that the managers' certificates include that address.`,
    );
  for (const warning of issued.Warnings) printNote(`Warning: ${warning}`);
}

/** Creates the files before running `work`, because a renewal whose new key can't be saved would lock the user out. */
async function withNewFiles<T>(paths: readonly string[], work: () => Promise<T>): Promise<T> {
  const created: string[] = [];
  try {
    for (const path of paths) {
      createPrivateFile(path);
      created.push(path);
    }
    return await work();
  } catch (error) {
    for (const path of created) rmSync(path);
    throw error;
  }
}

function createPrivateFile(path: string): void {
  try {
    writeFileSync(path, '', { flag: 'wx', mode: 0o600 });
  } catch (error) {
    const exists = (error as NodeJS.ErrnoException).code === 'EEXIST';
    const reason = exists
      ? 'it already exists. Remove it, or choose another file with --output'
      : messageOf(error);
    throw new ShoalError(
      'invalid-argument',
      `can't write ${path}: ${reason}. No certificate was issued or revoked`,
    );
  }
}

async function update(context: Context, name: string, flags: UpdateFlags): Promise<void> {
  const user = (await context.client().get<UserResponse[]>('/users')).find(({ Name }) => Name === name);
  if (!user) throw new ShoalError('not-found', `user ${name} not found`);
  const edited = (what: string, present: readonly string[], added: string[] = [], removed: string[] = []) => {
    const missing = removed.find((one) => !present.includes(one));
    if (missing !== undefined)
      throw new UsageError(`--${what}-rm: user ${name} has no ${what} ${missing}; see "${shoal} user ls"`);
    return [...present.filter((one) => !removed.includes(one)), ...added];
  };
  const Role = flags.role ?? user.Role;
  const Stacks = edited(
    'stack',
    flags.allStacks || Role === 'admin' ? [] : user.Stacks,
    flags.stackAdd,
    flags.stackRm,
  );
  if (flags.stackRm && Stacks.length === 0) {
    throw new UsageError(
      `--stack-rm: without any stack, user ${name} would have access to all stacks. Use "${shoal} user rm ${name}", or --all-stacks`,
    );
  }
  const Grants = edited('grant', Role === 'deploy' ? user.Grants : [], flags.grantAdd, flags.grantRm);
  await context.client().post(pathOf(name, 'update'), { Role, Stacks, Grants });
  print(name);
}

function columns(nowMs: number): Column<UserResponse>[] {
  const status = ({ ExpiresAt, HasFormerRoot }: UserResponse): string => {
    if (Date.parse(ExpiresAt) < nowMs) return 'Expired: renew';
    return HasFormerRoot ? 'Former root: renew' : 'Valid';
  };
  return [
    { heading: 'NAME', field: 'Name', value: (row) => row.Name },
    { heading: 'ROLE', field: 'Role', value: (row) => row.Role },
    { heading: 'STACKS', field: 'Stacks', value: (row) => row.Stacks.join(',') || '(all)' },
    { heading: 'GRANTS', field: 'Grants', value: (row) => row.Grants.join(',') },
    {
      heading: 'EXPIRES',
      field: 'ExpiresAt',
      value: (row) => row.ExpiresAt.slice(0, 10),
      raw: (row) => row.ExpiresAt,
    },
    { heading: 'CERTIFICATE', field: 'Certificate', value: status },
    { heading: 'ENDPOINT', field: 'Endpoint', value: (row) => row.Endpoint, hidden: true },
  ];
}

/** Builds a PKCS #12 file for browsers, encrypted with `password`. */
function browserFile(
  { Name, Certificate, TrustRoot }: IssuedResponse,
  keyPem: string,
  password: string,
): Uint8Array {
  const directory = mkdtempSync(join(tmpdir(), 'shoal-user-'));
  try {
    const input = join(directory, 'user.pem');
    const key = createPrivateKey(keyPem).export({
      type: 'pkcs8',
      format: 'pem',
      cipher: 'aes-256-cbc',
      passphrase: password,
    });
    writeFileSync(input, key + Certificate + TrustRoot);
    const passwords = ['-passin', 'env:PASSWORD', '-passout', 'env:PASSWORD'];
    return openssl(['pkcs12', '-export', '-in', input, '-name', `Shoal user ${Name}`, ...passwords], {
      PASSWORD: password,
    });
  } finally {
    rmSync(directory, { recursive: true });
  }
}

function openssl(args: readonly string[], env: Record<string, string> = {}): Buffer {
  const { status, stdout, stderr, error } = spawnSync('openssl', args, { env: { ...process.env, ...env } });
  if (status === 0) return stdout;
  const reason = error ? 'it is not installed' : String(stderr).trim();
  throw new ShoalError('failed-precondition', `--browser needs the program openssl: ${reason}`);
}
