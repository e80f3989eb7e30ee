/** Finds out whether the services of a view run the images of their tags. It asks registries once for each tag, and changes nothing. */
import pLimit from 'p-limit';
import type { CheckedImage } from '../../proto/api/images.ts';
import { isDigest } from '../../proto/images/cluster-images.ts';
import { hasLogin } from '../../proto/images/logins.ts';
import { registryOf } from '../../proto/images/references.ts';
import { platformsOf } from '../../proto/images/resolution.ts';
import type { Caller } from '../../proto/objects/access.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { isOneOff } from '../../proto/options/service-options.ts';
import { shoalLine } from '../../proto/syntax/recommended-commands.ts';
import { localAnswer, type TagAnswer, tagOf, verdictOf } from '../model/images/moved-tags.ts';
import type { View } from '../model/view.ts';
import type { LookUpImage, RegistryAnswer } from './registry-look-up.ts';

/** Registries take a burst of requests for abuse. */
const parallelLookUps = 4;
/** Each deploy from CI may store its own login, and a registry locks an account after many wrong passwords. */
const maxLoginsPerTag = 3;

/** Only the logins of the view's services are used, so a user's view keeps the logins of other stacks out of reach. */
export async function checkTags(
  view: View,
  caller: Pick<Caller, 'Role' | 'Name'>,
  lookUp: LookUpImage,
): Promise<CheckedImage[]> {
  const services = view.list('service').filter(({ Spec }) => !isOneOff(Spec));
  const local = new Map(services.map((service) => [service, localAnswer(view, service, caller)]));
  const byTag = Map.groupBy(
    services.filter((service) => !local.get(service)),
    tagOf,
  );
  const ask = sparing(lookUp);
  const answers = new Map(
    await pLimit(parallelLookUps).map(
      byTag,
      async ([tag, users]) => [tag, await askAbout(tag, users, ask)] as const,
    ),
  );
  return services.map((service) => {
    const known = local.get(service);
    if (known) return verdictOf(view, service, known);
    const answer = answers.get(tagOf(service))!;
    return { ...verdictOf(view, service, answer), HasFailed: 'reason' in answer };
  });
}

/** After a registry was silent or has had too many requests, the remaining tags get the same answer. */
function sparing(lookUp: LookUpImage): LookUpImage {
  const lastAnswers = new Map<string, RegistryAnswer>();
  return async (image, login) => {
    // Limits are counted for each account.
    const key = `${registryOf(image)} ${login}`;
    const answer = lastAnswers.get(key) ?? (await lookUp(image, login));
    if (answer.kind === 'limited' || answer.kind === 'silent') lastAnswers.set(key, answer);
    return answer;
  };
}

/** Tries the newest login first. Like a node, it continues without a login if all are refused, because the image may be public. */
async function askAbout(tag: string, services: readonly Service[], lookUp: LookUpImage): Promise<TagAnswer> {
  const newestFirst = services.toSorted((a, b) => b.Version.Index - a.Version.Index);
  const stored = newestFirst.map(({ Spec }) => Spec.TaskTemplate.ContainerSpec.PullOptions?.RegistryAuth);
  const logins = [...new Set(stored.filter(hasLogin))].slice(0, maxLoginsPerTag);
  const refusals: string[] = [];
  for (const login of [...logins, undefined]) {
    const answer = await lookUp(tag, login);
    if (answer.kind !== 'denied') return tagAnswerOf(answer, login);
    refusals.push(answer.reason);
  }
  const cause =
    logins.length > 0
      ? 'the stored login was refused, and may have expired'
      : 'no login is stored, and access was refused';
  const Command = shoalLine(['service', 'update', '--with-registry-auth', newestFirst[0]!.Spec.Name]);
  return { reason: `${cause} (${refusals[0]})`, remedy: { Text: 'after "docker login"', Command } };
}

function tagAnswerOf(answer: RegistryAnswer, login: string | undefined): TagAnswer {
  if (answer.kind === 'limited')
    return { reason: `the registry has had too many requests, so try again later (${answer.reason})` };
  if (answer.kind !== 'found') return { reason: `the look-up failed (${answer.reason})` };
  const { Descriptor, Platforms } = answer.distribution;
  if (!isDigest(Descriptor.digest)) return { reason: 'the registry gave no SHA-256 digest' };
  return {
    digest: Descriptor.digest,
    platforms: platformsOf(Platforms ?? []),
    needsLogin: login !== undefined,
  };
}
