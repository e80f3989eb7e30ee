/** A cluster in memory with the stacks `shop` and `bank`, and clients that are its users. */
import assert from 'node:assert/strict';
import { registerPeer } from '../../../../manager/api/access/connections.ts';
import { type Api, createApi } from '../../../../manager/api/server.ts';
import { changeOfUser } from '../../../../manager/model/access/users.ts';
import type { AuditRecord, Caller } from '../../../../proto/objects/access.ts';
import { stackLabel } from '../../../../proto/objects/objects.ts';
import { raisedLimitsLabel } from '../../../../proto/options/raised-limits.ts';
import { testUser } from '../../model/test-user.ts';
import { type Answer, TestApi, TestHost, testTask } from '../host.ts';

export const base64 = (text: string) => Buffer.from(text).toString('base64');
export const labelsOf = (stack: string | undefined) => (stack === undefined ? {} : { [stackLabel]: stack });
export const file = { Name: 'file', UID: '0', GID: '0', Mode: 0o444 };

/** Returns the marker text of a stack. Every confidential value of the stack contains this text, either plain or in base64. */
export const passwordOf = (stack: string) => `${stack}-password`;
export const hasPassword = (text: string, stack: string) =>
  text.includes(passwordOf(stack)) || text.includes(base64(passwordOf(stack)));

export function serviceSpec(
  Name: string,
  stack: string | undefined,
  container: object = {},
  task: object = {},
) {
  return {
    Name,
    Labels: labelsOf(stack),
    TaskTemplate: { ContainerSpec: { Image: 'nginx', ...container }, ...task },
  };
}

export function stackBody(stack: string, version = 1) {
  const Labels = labelsOf(stack);
  const password = `${passwordOf(stack)}; ${version}`;
  const container = {
    Env: [`PASSWORD=${password}`],
    Mounts: [{ Type: 'volume', Source: `${stack}_data`, Target: '/data' }],
    Secrets: [{ SecretName: `${stack}_key`, File: file }],
    Configs: [{ ConfigName: `${stack}_settings`, File: { ...file, Name: '/settings' } }],
  };
  const task = {
    Networks: [{ Target: `${stack}_net` }],
    LogDriver: { Name: 'json-file', Options: { tag: password } },
  };
  return {
    Source: `PASSWORD: ${password}`,
    Compiled: {
      Services: [serviceSpec(`${stack}_web`, stack, container, task)],
      Networks: [
        { Name: `${stack}_net`, Labels, Attachable: true, DriverConfiguration: { Name: 'overlay' } },
      ],
      Secrets: [{ Name: `${stack}_key`, Labels, Data: base64(passwordOf(stack)) }],
      Configs: [{ Name: `${stack}_settings`, Labels, Data: base64(passwordOf(stack)) }],
    },
  };
}

export async function succeeds(request: Promise<Answer>): Promise<Answer> {
  const answer = await request;
  assert.ok(answer.status < 300, answer.text);
  return answer;
}

export class TwoStacks {
  readonly host = new TestHost();
  /** The records that would be written to --audit-log. */
  readonly written: AuditRecord[] = [];
  readonly #api = createApi(this.host, {
    audit: { node: 'm1', output: (record) => this.written.push(record) },
  });
  readonly #clients: TestApi[] = [];
  local!: TestApi;

  static async start(): Promise<TwoStacks> {
    const cluster = new TwoStacks();
    const { host } = cluster;
    cluster.local = await cluster.#client(cluster.#api);
    for (const stack of ['shop', 'bank']) {
      for (const version of [1, 2])
        await succeeds(cluster.local.put(`/stacks/${stack}`, stackBody(stack, version)));
      host.apply([
        { op: 'create', kind: 'task', object: testTask(host, cluster.service(`${stack}_web`).ID) },
      ]);
    }
    return cluster;
  }

  service(name: string) {
    return this.host.store.find('service', 'name', name)[0]!;
  }

  raiseLimits(label: string): Promise<Answer> {
    const { Version, Spec } = this.host.store.cluster()!;
    return this.local.post(`/swarm/update?version=${Version.Index}`, {
      Labels: { ...Spec.Labels, [raisedLimitsLabel]: label },
    });
  }

  /** Creates a user, and registers the user's connections in the same way as the TLS listener. */
  user(rights: Partial<Caller>): Promise<TestApi> {
    const { Name = 'ci', Role = 'deploy', Stacks = [], Grants = [] } = rights;
    const user = { ...testUser(Name, this.host.clock.now()), Role, Stacks, Grants };
    this.host.apply([changeOfUser(this.host.store, Name, user)]);
    return this.#client({
      ...this.#api,
      hijack: (connection, first) => {
        registerPeer(connection, { kind: 'user', name: Name, fingerprint: Name, address: '192.0.2.7' });
        return this.#api.hijack(connection, first);
      },
    });
  }

  async #client(api: Api): Promise<TestApi> {
    this.#clients.push(await TestApi.start(this.host, api));
    return this.#clients.at(-1)!;
  }

  async close(): Promise<void> {
    for (const client of this.#clients) await client.close();
  }
}
