/** POST /swarm/volumes/of-images: queries nodes for the volumes that images declare. It changes nothing in the store. */
import type { Request, Router } from 'express';
import { z } from 'zod';
import { isClusterImage } from '../../../../proto/images/cluster-images.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import { messageOf, ShoalError } from '../../../../proto/runtime/errors.ts';
import {
  type ImageAnswer,
  type ImageQuestion,
  maxImageQuestions,
} from '../../../../proto/volumes/image-volumes.ts';
import type { View } from '../../../model/view.ts';
import type { ApiHost, ManagedCluster } from '../../api-host.ts';
import { jsonBody, managedCluster } from '../../http/request.ts';
import { credentialsFor, nodesToAsk } from './image-nodes.ts';
import { visibleStore } from './volume-lookup.ts';

const lookTimeoutMs = 5_000;
const pullTimeoutMs = 15 * 60_000;
/** Two nodes may pull the image, in case the first can't reach the registry. More attempts would use up the registry's pull limit. */
const maxPulls = 2;

export function addImageVolumeHandlers(router: Router, host: ApiHost): void {
  const answer = async (request: Request, mayPull: boolean): Promise<ImageAnswer[]> => {
    const questions = readQuestions(jsonBody(request));
    const cluster = await managedCluster(host, request);
    const view = visibleStore(cluster, request);
    return Promise.all(questions.map((one) => answerOf(cluster, view, one, mayPull)));
  };
  router.post('/swarm/volumes/of-images', async (request, response) => {
    response.json(await answer(request, false));
  });
  router.post('/swarm/volumes/of-images/pull', async (request, response) => {
    response.json(await answer(request, true));
  });
}

async function answerOf(
  { volumeHosts }: ManagedCluster,
  view: View,
  question: ImageQuestion,
  mayPull: boolean,
): Promise<ImageAnswer> {
  // For images stored in the cluster, GET /swarm/images lists the volumes and hides images that the user may not run.
  if (isClusterImage(question.Image)) return { Problem: 'the cluster keeps this image: see /swarm/images' };
  const nodes = nodesToAsk(view, question);
  const ask = (node: (typeof nodes)[number], pull?: { registryAuth: string | undefined }) =>
    volumeHosts
      .request(
        node.ID,
        'image-volumes',
        { image: question.Image, pull },
        { timeoutMs: pull ? pullTimeoutMs : lookTimeoutMs },
      )
      .then(
        ({ paths }): ImageAnswer => (paths ? { Volumes: paths } : {}),
        (error: unknown): ImageAnswer => ({ Problem: `node ${nodeName(node)}: ${messageOf(error)}` }),
      );
  let last: ImageAnswer = { Problem: 'no available node runs shoald' };
  const lacking: typeof nodes = [];
  // Responses are used in the order of the nodes, because nodes may have different images for the same tag.
  for (const [at, asked] of nodes.map((node) => ask(node)).entries()) {
    last = await asked;
    if (last.Volumes) return last;
    if (!last.Problem) lacking.push(nodes[at]!);
  }
  if (!mayPull && lacking.length > 0) return {};
  for (const node of lacking.slice(0, maxPulls)) {
    last = await ask(node, { registryAuth: credentialsFor(view, question) });
    if (last.Volumes) break;
  }
  return last;
}

export const requestSchema = z.object({
  Images: z
    .array(
      z.object({
        Image: z.string().min(1).max(1_000),
        Service: z.string(),
        Constraints: z.array(z.string()).optional(),
        Platforms: z
          .array(z.object({ Architecture: z.string().default(''), OS: z.string().default('') }))
          .optional(),
        RegistryAuth: z.string().optional(),
      }),
    )
    .max(maxImageQuestions),
});

function readQuestions(body: unknown): readonly ImageQuestion[] {
  const { data } = requestSchema.safeParse(body);
  if (data) return data.Images;
  throw new ShoalError(
    'invalid-argument',
    `the body must be {"Images": [{"Image": NAME, "Service": NAME}, …]}, with at most ${maxImageQuestions} images`,
  );
}
