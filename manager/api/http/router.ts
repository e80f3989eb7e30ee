/** Builds the router for a group of handlers. */
import { type Request, Router } from 'express';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { managedCluster } from './request.ts';

/** Gets the cluster with the rights of the request's caller. Returns the value of the JSON response, or nothing for an empty response. */
type Answer = (cluster: ManagedCluster, request: Request) => unknown;

export interface ApiRouter extends Router {
  /** Adds a handler with the status 200. It asks for the cluster first, so it doesn't suit a handler that must report an invalid request first. */
  answer(method: 'get' | 'post' | 'delete', path: string, answer: Answer): void;
}

export function routerOf<Rest extends unknown[]>(
  addHandlers: (router: ApiRouter, host: ApiHost, ...rest: Rest) => void,
  host: ApiHost,
  ...rest: Rest
): Router {
  const router = Router();
  const answer: ApiRouter['answer'] = (method, path, bodyOf) =>
    router[method](path, async (request: Request, response) => {
      const body = await bodyOf(await managedCluster(host, request), request);
      if (body === undefined) response.end();
      else response.json(body);
    });
  addHandlers(Object.assign(router, { answer }), host, ...rest);
  return router;
}
