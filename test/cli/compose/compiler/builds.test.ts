import assert from 'node:assert/strict';
import {
  buildPlatformOf,
  buildsOf,
  chooseImageSource,
  type ImageSource,
  keptSpecOf,
  type SourceFacts,
} from '../../../../cli/compose/project/builds.ts';
import type { ProjectService } from '../../../../cli/compose/project/project.ts';
import type { ClusterNode, ServiceSpec } from '../../../../proto/objects/objects.ts';

type Services = Record<string, ProjectService>;

const build = { context: '/shop' };
const digest = `sha256:${'a'.repeat(64)}`;

function specOf(Image: string, Architecture = 'amd64', Constraints: string[] = []): ServiceSpec {
  const Placement = { Constraints, Platforms: [{ Architecture, OS: 'linux' }] };
  return {
    Name: 'shop_web',
    Labels: {},
    TaskTemplate: { ContainerSpec: { Image }, Placement },
    Mode: { Global: {} },
  };
}

function builds(services: Services, deployed: ServiceSpec[] = [], others: Services = {}) {
  return buildsOf({ name: 'shop', services }, { ...others, ...services }, deployed);
}

describe('the builds of a project', () => {
  it('each image name is built once, and always by the same service, whichever services are deployed', () => {
    const [api, dev] = [
      { build, image: 'acme/api' },
      { build: { context: '/dev' }, image: 'acme/api' },
    ];
    const summary = (services: Services, others: Services = {}) =>
      builds(services, [], others).map((one) => [one.image, one.builder, one.services, one.overruled]);
    assert.deepEqual(
      summary({ web: { build }, db: { image: 'db' }, b: api, a: api, c: { image: 'acme/api:latest' }, dev }),
      [
        ['shop-web', 'web', ['web'], []],
        ['acme/api', 'a', ['b', 'a', 'c', 'dev'], ['dev']],
      ],
    );
    assert.deepEqual(summary({ b: api }, { a: api }), [['acme/api', 'a', ['b'], []]]);
    assert.deepEqual(summary({ dev }, { a: api }), [['acme/api', 'dev', ['dev'], []]]);
    assert.deepEqual(summary({ c: { image: 'acme/api' } }, { a: { ...api, profiles: ['dev'] } }), []);
  });

  const [built, pulled] = [`shoal.internal/app:1@${digest}`, `app:1@${digest}`];
  const named = { image: 'app:1' };
  const sources: [ProjectService, deployed: string | undefined, Partial<SourceFacts>, ImageSource][] = [
    [{}, undefined, {}, 'build'],
    [{}, undefined, { buildFlag: false }, 'send'],
    [{}, `shoal.internal/shop-web:latest@${digest}`, { isPulled: true }, 'keep'],
    [named, undefined, {}, 'ask'],
    [named, undefined, { isInRegistry: true }, 'pull'],
    [named, undefined, { isInRegistry: false }, 'build'],
    [named, built, {}, 'keep'],
    [named, pulled, {}, 'keep'],
    [named, pulled, { buildFlag: true }, 'build'],
    [named, built, { isPulled: true, isInRegistry: true }, 'pull'],
    [named, built, { isPulled: true, isInRegistry: false }, 'keep'],
    [{ image: 'app:2' }, built, { isInRegistry: false }, 'build'],
    [{ ...named, platform: 'linux/arm64' }, built, { isInRegistry: false }, 'build'],
    [{ ...named, pull_policy: 'never' }, undefined, {}, 'build'],
    [{ ...named, pull_policy: 'build' }, built, {}, 'build'],
    [{ ...named, pull_policy: 'build' }, built, { buildFlag: false }, 'keep'],
  ];
  for (const [service, deployed, facts, source] of sources) {
    it(`use the source ${source} for ${JSON.stringify({ ...service, ...facts, deployed: deployed?.split('@')[0] })}`, () => {
      const [one] = builds({ web: { build, ...service } }, deployed ? [specOf(deployed)] : []);
      assert.equal(chooseImageSource(one!, { buildFlag: undefined, isPulled: false, ...facts }), source);
    });
  }

  it('a new service gets the image that the stack already runs, unless the image is from a registry', () => {
    const keptOf = (image: string) =>
      keptSpecOf(builds({ new: { build, ...named } }, [specOf(image)])[0]!, 'shop', 'new');
    assert.deepEqual([keptOf(built), keptOf(pulled)], [specOf(built), undefined]);
  });
});

describe('the platform of a build', () => {
  const nodeOf = (Architecture: string, Role: string, Availability = 'active') =>
    ({
      Spec: { Role, Availability, Labels: {} },
      Status: { State: 'ready' },
      Description: { Platform: { Architecture, OS: 'linux' }, Engine: { Labels: {} } },
    }) as ClusterNode;
  const nodes = [
    nodeOf('x86_64', 'manager'),
    nodeOf('aarch64', 'worker'),
    nodeOf('aarch64', 'worker'),
    nodeOf('s390x', 'worker', 'drain'),
  ];
  const on = (constraint: string) => specOf('', '', [constraint]);
  const choose = (
    service: ProjectService,
    specs: ServiceSpec[],
    native: string,
    deployed: ServiceSpec[] = [],
  ) => buildPlatformOf(builds({ web: { build, ...service } }, deployed)[0]!, specs, nodes, native);

  it('is chosen in this order: the deployed platform, the local engine’s platform, the nodes’ most common platform', () => {
    const deployed = [specOf(`shoal.internal/shop-web:latest@${digest}`, 'arm64')];
    assert.deepEqual(choose({}, [specOf('')], 'linux/amd64'), {
      platform: 'linux/amd64',
      others: ['linux/arm64'],
    });
    assert.equal(choose({}, [specOf('')], 'linux/amd64', deployed).platform, 'linux/arm64');
    assert.equal(choose({}, [specOf('')], 'linux/s390x').platform, 'linux/arm64');
  });

  it('follows the project’s constraints and platform keys', () => {
    assert.deepEqual(choose({}, [on('node.role==manager')], 'linux/arm64'), {
      platform: 'linux/amd64',
      others: [],
    });
    assert.equal(choose({}, [on('node.labels.later==1')], 'linux/amd64').platform, 'linux/amd64');
    const listed = { build: { platforms: ['linux/386', 'linux/arm64/v8'] } };
    assert.equal(choose(listed, [specOf('')], 'linux/amd64').platform, 'linux/arm64/v8');
  });

  it('may be 32-bit ARM for 64-bit ARM nodes, unless the project also allows their own platform', () => {
    const chosen = (...platforms: string[]) => choose({ build: { platforms } }, [specOf('')], 'linux/amd64');
    assert.deepEqual(chosen('linux/arm/v7'), { platform: 'linux/arm/v7', others: [] });
    assert.equal(chosen('linux/arm/v7', 'linux/arm64').platform, 'linux/arm64');
  });

  it('is refused when the platform keys or the services’ constraints exclude all nodes', () => {
    assert.throws(
      () => choose({ build: { platforms: ['linux/arm64'] } }, [on('node.role==manager')], 'linux/amd64'),
      /services\.web\.build\.platforms: an image for linux\/arm64 can't run on the service's nodes, which are linux\/amd64/,
    );
    const [shared] = builds({ a: { build, image: 'app' }, b: { image: 'app' } });
    assert.throws(
      () => buildPlatformOf(shared!, [on('node.role==manager'), on('node.role==worker')], nodes, undefined),
      /a runs on linux\/amd64, b runs on linux\/arm64: give each service its own image/,
    );
  });
});
