/** Builds the router for a group of handlers. */
import { Router } from 'express';
import type { ApiHost } from '../api-host.ts';

export function routerOf<Rest extends unknown[]>(
  addHandlers: (router: Router, host: ApiHost, ...rest: Rest) => void,
  host: ApiHost,
  ...rest: Rest
): Router {
  const router = Router();
  addHandlers(router, host, ...rest);
  return router;
}
