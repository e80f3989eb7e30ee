/**
 * Tests that our API responds like a stock Docker Engine with the same objects, by comparing statuses, messages, headers and bodies with recordings.
 * differences.md lists each difference with its reason. The test fails for an unlisted difference, and for a listed difference that doesn't occur.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { describeWithCorpus } from '../../corpus.ts';
import { repositoryRoot } from '../../lab/lab.ts';
import { type Answer, TestApi, TestHost } from '../../manager/api/host.ts';
import { type Difference, differences } from './difference.ts';
import { type Recorded, RecordedEngine, type Recording, readCorpus, storeRecorded } from './recording.ts';

/** A row of differences.md: the requests, the field of their responses, and why it differs. */
interface Justification {
  readonly requests: RegExp;
  readonly field: RegExp;
  isBorneOut: boolean;
}

const table = path.join(repositoryRoot, 'test/conformance/docker-api/differences.md');

/** Reads the table's lines: `request` (with … for any text) | `field` | reason. */
function readJustifications(): Justification[] {
  const rows = readFileSync(table, 'utf8').matchAll(/^\| `([^`]+)` +\| `([^`]+)` +\| .+\|$/gm);
  return [...rows].map(([, requests, field]) => ({
    requests: patternOf(requests!),
    field: patternOf(field!),
    isBorneOut: false,
  }));
}

function patternOf(text: string): RegExp {
  const literal = text.split('…').map((part) => RegExp.escape(part));
  return new RegExp(`^${literal.join('.*')}$`);
}

const comparedHeaders = [
  'api-version',
  'ostype',
  'docker-experimental',
  'cache-control',
  'pragma',
  'content-type',
];

function allDifferences(recorded: Recorded, answer: Answer): Difference[] {
  if (answer.status !== recorded.status) {
    return [{ path: 'status', kind: 'value', recorded: recorded.status, answered: answer.status }];
  }
  const headers = comparedHeaders
    .filter((name) => recorded.headers[name] !== answer.headers[name])
    .map(
      (name): Difference => ({
        path: `header ${name}`,
        kind: 'value',
        recorded: recorded.headers[name],
        answered: answer.headers[name],
      }),
    );
  const isText = typeof recorded.body === 'string' || recorded.body === null;
  const bodies = isText ? [] : differences(recorded.body, answer.json);
  return [...headers, ...bodies];
}

/** An engine that has left a swarm sometimes still has its ingress network, so only some recordings do. */
function withoutLeftovers(recording: Recording): Recording {
  if (recording['/swarm']!.status === 200) return recording;
  const networks = recording['/networks']!;
  return {
    ...Object.fromEntries(Object.entries(recording).filter(([, { body }]) => !body?.Ingress)),
    '/networks': { ...networks, body: networks.body.filter(({ Ingress }: { Ingress: boolean }) => !Ingress) },
  };
}

const recordings: [string, string, (host: TestHost, recording: Recording) => void][] = [
  ['in a swarm', 'real-swarm.json', storeRecorded],
  ['outside of a swarm', 'real-noswarm.json', (host) => host.become({ kind: 'none' })],
];

describeWithCorpus('conformance: the responses of a stock engine', 'docker-api', (folder) => {
  const justifications = readJustifications();
  let replayed = 0;
  for (const [title, file, prepare] of recordings) {
    describe(title, () => {
      const recording = withoutLeftovers(readCorpus(folder, file));
      let api: TestApi;
      let engine: RecordedEngine;
      before(async () => {
        engine = await new RecordedEngine(recording).start();
        const host = new TestHost();
        prepare(host, recording);
        host.engineSocket = engine.socketPath;
        host.engineFacts = { info: recording['/info']!.body, version: recording['/version']!.body };
        api = await TestApi.start(host);
        // Every client pings first, to agree on an API version.
        await api.get('/_ping');
      });
      after(async () => {
        await api.close();
        await engine.close();
      });
      for (const recorded of Object.values(recording)) {
        it(recorded.request, async () => {
          const [method, url] = recorded.request.split(' ') as [string, string];
          const answer = await api.send(method, url);
          replayed++;
          const unexplained = allDifferences(recorded, answer).filter((difference) => {
            const known = justifications.filter(
              ({ requests, field }) => requests.test(recorded.request) && field.test(difference.path),
            );
            for (const line of known) line.isBorneOut = true;
            return known.length === 0;
          });
          assert.deepEqual(unexplained, [], 'differences that differences.md does not explain');
        });
      }
    });
  }

  describe('all recorded responses', () => {
    it('replays 73 responses, and each row of differences.md applies to one of them', () => {
      assert.equal(replayed, 73);
      const stale = justifications.filter(({ isBorneOut }) => !isBorneOut);
      assert.deepEqual(
        stale.map(({ requests, field }) => `${requests.source} ${field.source}`),
        [],
      );
    });
  });
});
