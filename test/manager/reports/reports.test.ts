import assert from 'node:assert/strict';
import { checkReport } from '../../../manager/reports/reports.ts';
import { replyForms } from '../../../manager/reports/volume-forms.ts';
import { dataPathLabel } from '../../../proto/objects/node-labels.ts';
import { buildRequest, leavesOf, type Method, methods } from './proto-fields.ts';
import { injection, managersOnly } from './wrong-values.ts';

const workerMethods = methods.filter(({ name }) => !managersOnly.test(name));

/** Text that is shown to people or compared, but is never part of a command. */
const sentences = [
  /\.(message|err|error|error_message|pull_warning|remedy|text|operations|promotion_obstacle)$/,
  /\.description\.(engine\.(engine_version|labels\.value|plugins\.\w+)|resources\.generic\..*)$/,
  /\.port_status\.ports\.name$/,
  /^LogBroker\/PublishLogs\.messages\.attrs\./,
  /^Joining\/Greet\.encryption_missing$/,
  /^Usage\/Watch\.samples\.problems\.value$/,
  /^Endpoints\/Watch\.(failed_tests|repairs)\.detail$/,
  /^Endpoints\/Watch\.(attachments\.network|answer\.ways\.targets\.name)$/,
  /^Volumes\/Watch\.inventory\.volumes\.stack$/,
];
/** Text that its reader parses before any use. */
const parsed = /\.(token|certificate_pem|next_kernel_fault|(progress|response)\.json)$/;
/** These values only return to the node. */
const returned = /^Maintenance\/Needed\./;

function methodNamed(name: string): Method {
  return methods.find((method) => method.name === name)!;
}

/** Encodes and decodes the request first, as the port does. */
function check(method: Method, request: object) {
  return checkReport(method.path, method.requestDeserialize(method.requestSerialize(request)));
}

function checkedWith(method: Method, path: string, value: string): string {
  const request = buildRequest(method, (leaf) => (leaf.path === path ? value : undefined));
  return JSON.stringify(check(method, request).request);
}

describe('the forms of nodes’ reports', () => {
  const texts = workerMethods.flatMap((method) =>
    leavesOf(method)
      .filter(({ type, path }) => type === 'string' && !returned.test(path))
      .map(({ path }) => ({ method, path })),
  );

  it('let text that could begin a command pass only in sentences', () => {
    assert.ok(texts.length > 100, `${texts.length} fields`);
    const passed = texts.filter(({ method, path }) =>
      checkedWith(method, path, injection).includes(JSON.stringify(injection).slice(1, -1)),
    );
    const paths = passed.map(({ path }) => path);
    assert.deepEqual(
      paths.filter((path) => ![...sentences, parsed].some((pattern) => pattern.test(path))),
      [],
    );
  });

  it('limit the length of each text', () => {
    const long = 'a'.repeat(100_000);
    const unlimited = texts.filter(({ method, path }) => checkedWith(method, path, long).includes(long));
    assert.deepEqual(
      unlimited.map(({ path }) => path),
      ['Volumes/Watch.progress.json', 'Volumes/Watch.response.json'],
    );
  });

  it('keep the rest of a message, and name the refused field', () => {
    const description = {
      hostname: 'two words; more',
      engine: { labels: { [dataPathLabel]: 'no address', zone: 'a b' } },
    };
    assert.deepEqual(check(methodNamed('Dispatcher/Session'), { description }), {
      request: { description: { hostname: 'two_words__more', engine: { labels: { zone: 'a b' } } } },
      refusedField: 'description.hostname',
    });
  });

  it('accept both names of a traced path: an address, and a published port', () => {
    const ways = ['10.0.1.5', 'fd00::5', 'IPv4, port 8080/tcp', 'IPv6, port 53/udp'].map((address) => ({
      address,
    }));
    const request = { answer: { ways } };
    assert.deepEqual(check(methodNamed('Endpoints/Watch'), request), { request, refusedField: undefined });
  });

  it('cut long lists and sentences without calling them wrong', () => {
    const problems = Array(130).fill({ message: 'a'.repeat(600) });
    assert.deepEqual(check(methodNamed('Endpoints/Watch'), { problems }), {
      request: { problems: Array(100).fill({ message: 'a'.repeat(500) }) },
      refusedField: undefined,
    });
  });

  it('refuse an inventory that would not fit into a log entry', () => {
    const volumes = Array(5_000).fill({ name: 'data', path: `/${'a'.repeat(4_000)}` });
    assert.deepEqual(check(methodNamed('Volumes/Watch'), { inventory: { volumes } }), {
      request: {},
      refusedField: 'inventory',
    });
  });

  const mirror = { Disk: 'complete', Link: 'off', Role: 'idle', Bytes: 1, DeviceBytes: 1, WantedBytes: 1 };
  const pair = { ID: 'p1', Epoch: 1, Primary: 'n1', State: 'current', Bytes: 1, Headroom: 1, ChangedAt: 1 };
  const withMirror = (fields: object) => ({
    inventory: { volumes: [{ name: 'data', mirror: JSON.stringify({ ...mirror, ...fields }) }] },
  });
  const withFlags = (update_flags: string) => ({ problems: [{ update_flags }] });
  const withChain = (Name: string) => {
    const DroppingChains = [{ Name, Hook: 'input', AcceptsBridges: false, AcceptsTunnels: false }];
    return { firewall_json: JSON.stringify({ HasUfw: false, UserRules: [], DroppingChains }) };
  };
  const withLog = (Service: string) => ({
    disks: [{ largest_log_json: JSON.stringify({ Path: '/log', Bytes: 1, Container: 'c', Service }) }],
  });
  const rows: [method: string, right: object, wrong: object][] = [
    ['Volumes/Watch', withMirror({ Pair: pair }), withMirror({ Pair: { ...pair, ID: 'p1"; }' } })],
    ['Volumes/Watch', withMirror({ Error: 'no "disk"' }), withMirror({ Pair: { ID: 'p1' } })],
    ['Volumes/Watch', withMirror({ Key: '+a/b=' }), withMirror({ Key: 'key remove' })],
    ['Volumes/Watch', withMirror({ Percent: null }), withMirror({ WantedBytes: '1' })],
    ['Routes/Watch', withFlags('--publish-rm 80 web'), withFlags('--image other/image web')],
    ['Routes/Watch', withFlags("--route-rm '*.a.test' web"), withFlags("--route-rm 'a' ; 'b' web")],
    ['Maintenance/Watch', withChain('inet filter input'), withChain("inet a b'; reboot")],
    ['Maintenance/Watch', withLog('shop_web'), withLog('--image other/image web')],
    ['Maintenance/Watch', { now_ms: 1 }, { now_ms: Number.NaN }],
    ['Maintenance/Watch', { entry_json: '{"Held":[],"HasKeepalived":true}' }, { entry_json: 'null' }],
  ];
  for (const [name, right, wrong] of rows) {
    it(`refuse ${JSON.stringify(wrong).slice(-60)}`, () => {
      assert.deepEqual(check(methodNamed(name), right), { request: right, refusedField: undefined });
      assert.notEqual(check(methodNamed(name), wrong).refusedField, undefined);
    });
  }

  it('refuse a reply to a request about volumes that lacks what the leader reads', () => {
    assert.equal(
      replyForms.backup.safeParse({ saved: [{ name: 'db', snapshot: 'ab12', bytes: 1 }] }).success,
      true,
    );
    for (const wrong of [null, {}, { saved: [{ name: 'db', snapshot: injection, bytes: 1 }] }])
      assert.equal(replyForms.backup.safeParse(wrong).success, false);
  });
});
