import assert from 'node:assert/strict';
import type { PullOccasion } from '../../../agent/engine/engine.ts';
import { ImagePuller, withTag } from '../../../agent/engine/image-puller.ts';
import { isOnlyLocal, isRateLimit } from '../../../agent/engine/pull-failures.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { delay, silentLog } from '../../../proto/runtime/runtime.ts';
import { plain } from '../../plain.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';

const digest = `sha256:${'a'.repeat(64)}`;

class Registry {
  readonly clock = new VirtualClock();
  readonly present = new Set<string>();
  readonly fetched: string[] = [];
  readonly warnings: unknown[] = [];
  /** `answerMs` is the time until the registry first responds. The next field is the time until the pull completes. */
  answerMs = 10;
  lastsMs = 10;
  refusal: ShoalError | undefined;
  /** Fails a pull before the registry has sent anything. */
  earlyFailure: (auth: string | undefined) => string | undefined = () => undefined;
  readonly images = new ImagePuller(
    {
      find: async (image) =>
        this.present.has(image) ? { id: 'sha256:1', digests: [`web@${digest}`], isLoaded: false } : undefined,
      fetch: async (image, auth, signal, onProgress) => {
        this.fetched.push(image);
        await Promise.race([delay(this.clock, this.answerMs), whenAborted(signal)]);
        const failure = this.earlyFailure(auth);
        if (failure) throw new ShoalError('not-found', failure);
        onProgress();
        if (this.refusal && auth !== 'good') throw this.refusal;
        await Promise.race([delay(this.clock, this.lastsMs), whenAborted(signal)]);
        this.present.add(image);
      },
    },
    this.clock,
    { ...silentLog, warn: (fields: unknown) => void this.warnings.push(fields) },
  );

  ensure(image: string, auth?: string, occasion?: PullOccasion) {
    return this.clock.runFor(this.images.ensure(image, auth, new AbortController().signal, occasion), 60_000);
  }
}

function whenAborted(signal: AbortSignal): Promise<never> {
  return new Promise((_resolve, reject) => {
    signal.addEventListener('abort', () => reject(signal.reason), { once: true });
  });
}

describe('the image puller', () => {
  it('adds the tag "latest" to a reference without a tag', () => {
    assert.equal(withTag('web'), 'web:latest');
    assert.equal(withTag('host:5000/web'), 'host:5000/web:latest');
    assert.equal(withTag('web:1'), 'web:1');
    assert.equal(withTag(`web@${digest}`), `web@${digest}`);
    assert.equal(withTag(digest), digest);
  });

  it('pulls once for simultaneous requests, and not again for a minute', async () => {
    const registry = new Registry();
    await Promise.all(Array.from({ length: 30 }, () => registry.ensure('web:1')));
    await registry.ensure('web:1');
    assert.deepEqual(registry.fetched, ['web:1']);
    await registry.clock.run(61_000);
    await registry.ensure('web:1');
    assert.equal(registry.fetched.length, 2);
  });

  it("does not pull images that can't have changed", async () => {
    const registry = new Registry();
    registry.present.add(`web@${digest}`).add(digest);
    await registry.ensure(`web@${digest}`);
    await registry.ensure(digest);
    assert.deepEqual(registry.fetched, []);
  });

  it('uses the local copy of an image when the registry rejects the pull, or does not answer within three seconds', async () => {
    const registry = new Registry();
    registry.present.add('web:1').add('web:2');
    registry.refusal = new ShoalError('not-found', 'no such host');
    await registry.ensure('web:1');
    registry.refusal = undefined;
    registry.answerMs = 20_000;
    const beganMs = registry.clock.monotonicMs();
    await registry.ensure('web:2');
    assert.equal(registry.clock.monotonicMs() - beganMs, 3_000);
    await registry.ensure('web:2');
    assert.deepEqual(registry.fetched, ['web:1', 'web:2']);
  });

  it('gives a warning to each task that uses the local copy after a failed pull, and logs the failure once', async () => {
    const registry = new Registry();
    registry.present.add('web:1');
    registry.refusal = new ShoalError('not-found', 'unauthorized');
    const warning =
      "using the node's copy of web:1, which may be outdated, because the pull failed: unauthorized";
    assert.deepEqual(
      [await registry.ensure('web:1'), await registry.ensure('web:1')],
      [{ warning }, { warning }],
    );
    assert.deepEqual(registry.warnings, [{ image: 'web:1', reason: 'unauthorized' }]);
  });

  it('does not warn about an image that exists only on this node', async () => {
    const registry = new Registry();
    registry.present.add('built:1');
    registry.refusal = new ShoalError('not-found', 'no such host');
    assert.deepEqual([await registry.ensure('built:1'), registry.warnings], [{}, []]);
  });

  it('distinguishes pulled images from local-only images in the containerd store where possible', () => {
    const image = { id: digest, digests: [`web@${digest}`], isLoaded: false };
    const denied = { reference: 'web:1', hasCredentials: false, reason: 'pull access denied for web' };
    const unreachable = { ...denied, reason: 'no such host' };
    assert.equal(isOnlyLocal(image, denied), true);
    assert.equal(isOnlyLocal(image, { ...denied, hasCredentials: true }), false);
    assert.equal(isOnlyLocal(image, unreachable), false);
    assert.equal(isOnlyLocal({ ...image, isLoaded: true }, unreachable), true);
    assert.equal(
      isOnlyLocal({ ...image, isLoaded: true }, { ...denied, reference: 'r.example/web:1' }),
      false,
    );
  });

  it('pulls a tag again for a different revision of the service', async () => {
    const registry = new Registry();
    for (const revision of ['7', '7', '8']) await registry.ensure('web:1', undefined, { revision });
    assert.equal(registry.fetched.length, 2);
  });

  it('waits fifteen seconds for the registry during an update', async () => {
    const registry = new Registry();
    registry.present.add('web:1').add('web:2');
    registry.answerMs = 14_000;
    assert.deepEqual(await registry.ensure('web:1', undefined, { isUpdate: true }), {});
    registry.answerMs = 16_000;
    const { warning = '' } = await registry.ensure('web:2', undefined, { isUpdate: true });
    assert.match(warning, /the registry did not answer within 15 s$/);
  });

  it('shares neither a pull nor its result between different credentials', async () => {
    const registry = new Registry();
    registry.refusal = new ShoalError('not-found', 'no basic auth credentials');
    const [anonymous, known] = await Promise.allSettled([
      registry.ensure('web:1'),
      registry.ensure('web:1', 'good'),
    ]);
    assert.deepEqual([anonymous.status, known.status], ['rejected', 'fulfilled']);
    assert.match((await registry.ensure('web:1')).warning ?? '', /no basic auth credentials/);
  });

  it('backs off from a registry after HTTP 429, doubles the wait each time, and reports the wait', async () => {
    const registry = new Registry();
    registry.refusal = new ShoalError('not-found', 'toomanyrequests: slow down');
    await assert.rejects(registry.ensure('web:1'), {
      message:
        "Docker Hub limits pulls (HTTP 429), so web:1 can't be pulled; this node waits 30 s before it tries again. Log in and use --with-registry-auth, or use a mirror (toomanyrequests: slow down)",
    });
    const requestsAtS: number[] = [];
    for (let second = 5; second <= 1_100; second += 5) {
      const before = registry.fetched.length;
      await registry.clock.run(5_000);
      await assert.rejects(registry.ensure(`web:${second}`), /HTTP 429/);
      if (registry.fetched.length > before) requestsAtS.push(second);
    }
    assert.deepEqual(requestsAtS, [30, 90, 210, 450, 750, 1_050]);
    registry.present.add('web:1');
    assert.match(
      (await registry.ensure('web:1')).warning ?? '',
      /failed: Docker Hub limits pulls \(HTTP 429\)/,
    );
    await registry.ensure('web:2', 'good');
    await assert.rejects(registry.ensure('r.example/web:1'), /^ShoalError: registry r.example limits pulls/);
    assert.deepEqual(registry.fetched.slice(-2), ['web:2', 'r.example/web:1']);
  });

  it('does not mistake the number 429 in an image name for a rate limit', () => {
    assert.equal(isRateLimit('manifest for r.example:429/web:429 not found'), false);
  });

  it('sets no time limit once the registry has answered', async () => {
    const registry = new Registry();
    registry.present.add('web:1');
    registry.lastsMs = 30_000;
    const beganMs = registry.clock.monotonicMs();
    await registry.ensure('web:1');
    assert.equal(registry.clock.monotonicMs() - beganMs, 30_010);
  });

  it('reports the registry’s error when a pull fails and the node lacks the image, and pulls again on the next request', async () => {
    const registry = new Registry();
    registry.refusal = new ShoalError('not-found', 'pull access denied for web');
    const refused = (error: unknown) =>
      isShoalError(error, 'not-found') &&
      plain(error.message) ===
        'No such image: web:1 (pull access denied for web). If the image exists only in your local Docker, run `shoal image push web:1` and deploy again with shoal';
    await assert.rejects(registry.ensure('web:1'), refused);
    await assert.rejects(registry.ensure('web:1'), refused);
    assert.equal(registry.fetched.length, 2);
    registry.refusal = new ShoalError('unavailable', 'engine gone');
    await registry.clock.run(5_000);
    await assert.rejects(registry.ensure('web:1'), (error) => isShoalError(error, 'unavailable'));
  });

  for (const [reason, advice] of [
    ['manifest unknown', /no longer has this digest.*shoal compose up --pull always`$/],
    ['no basic auth credentials', /--with-registry-auth$/],
    ['connection refused', /\(connection refused\)$/],
  ] as const)
    it(`gives fitting advice when the pull of a digest fails with "${reason}"`, async () => {
      const registry = new Registry();
      registry.refusal = new ShoalError('not-found', reason);
      await assert.rejects(registry.ensure(`web:1@sha256:${'1'.repeat(64)}`), advice);
    });

  it('cancels one request without aborting the pull that other requests share', async () => {
    const registry = new Registry();
    registry.lastsMs = 1_000;
    const abort = new AbortController();
    const others = registry.images.ensure('web:1', undefined, new AbortController().signal);
    const one = registry.images.ensure('web:1', undefined, abort.signal);
    registry.clock.after(100, () => abort.abort(new Error('no longer wanted')));
    await assert.rejects(registry.clock.runFor(one, 60_000), /no longer wanted/);
    await registry.clock.runFor(others, 60_000);
    assert.deepEqual(registry.fetched, ['web:1']);
  });
});

describe('the image puller, with a login that has expired', () => {
  const image = `r.example/web:1@${digest}`;

  it('pulls a public image without the login', async () => {
    const registry = new Registry();
    registry.earlyFailure = (auth) => auth && 'denied: denied';
    assert.deepEqual(await registry.ensure(image, 'expired'), {});
    assert.ok(registry.present.has(image));
  });

  it('reports why the login was refused, and how to renew it', async () => {
    const registry = new Registry();
    registry.earlyFailure = (auth) => (auth ? 'denied: token has expired' : 'no basic auth credentials');
    for (const name of [image, 'ann/web:1'])
      await assert.rejects(
        registry.ensure(name, 'expired'),
        /\(denied: token has expired\).*shoal service update --with-registry-auth SERVICE`/,
      );
  });

  it('reports another fault of the pull without the login', async () => {
    const registry = new Registry();
    registry.earlyFailure = (auth) => (auth ? 'denied: denied' : 'no space left on device');
    await assert.rejects(registry.ensure(image, 'expired'), /\(no space left on device\)$/);
  });

  it('pulls only once if the login is empty or not the cause', async () => {
    const registry = new Registry();
    registry.earlyFailure = () => 'denied: denied';
    await assert.rejects(registry.ensure(image, 'e30='), /repeat the command with --with-registry-auth/);
    registry.earlyFailure = () => 'open /var/lib/docker/tmp: permission denied';
    await assert.rejects(registry.ensure(image, 'valid'), /permission denied\)$/);
    assert.equal(registry.fetched.length, 2);
  });
});

describe('the image puller, when pulls keep failing', () => {
  async function askEveryFiveSeconds(registry: Registry, minutes: number): Promise<void> {
    while (registry.clock.monotonicMs() < minutes * 60_000) {
      await registry.clock.run(5_000);
      await assert.rejects(registry.ensure('web:1'), /No such image/);
    }
  }

  it('stays below the limit of Docker Hub on a full disk, and says that it waits', async () => {
    const registry = new Registry();
    registry.refusal = new ShoalError('not-found', 'no space left on device');
    await askEveryFiveSeconds(registry, 6 * 60);
    assert.ok(registry.fetched.length < 50, `${registry.fetched.length} pulls`);
    await assert.rejects(registry.ensure('web:1'), /no space left.*waits up to 10 minutes/);
  });

  it('notices within 30 s that a registry is back', async () => {
    const registry = new Registry();
    registry.earlyFailure = () => 'connection refused';
    await askEveryFiveSeconds(registry, 60);
    assert.ok(registry.fetched.length < 130, `${registry.fetched.length} pulls`);
    registry.earlyFailure = () => undefined;
    await registry.clock.run(30_000);
    await registry.ensure('web:1');
  });

  it('pulls at once for another image, login or revision, and for a command', async () => {
    const registry = new Registry();
    registry.refusal = new ShoalError('not-found', 'no space left on device');
    await askEveryFiveSeconds(registry, 30);
    const before = registry.fetched.length;
    await assert.rejects(registry.ensure('web:2'));
    await assert.rejects(registry.ensure('web:1', 'other'));
    await assert.rejects(registry.ensure('web:1', undefined, { revision: '2' }));
    await assert.rejects(registry.ensure('web:1', undefined, { isForCommand: true }));
    assert.equal(registry.fetched.length, before + 4);
  });
});
