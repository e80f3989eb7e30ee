/** GET /audit: the cluster's audit records, oldest first. Not part of Docker's API. */
import type { Router } from 'express';
import { type AuditRecord, auditResults } from '../../../proto/objects/access.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { ApiHost } from '../api-host.ts';
import { readTime } from '../docker/logs.ts';
import { managedCluster, query } from '../http/request.ts';

export function addAuditHandlers(router: Router, host: ApiHost): void {
  router.get('/audit', async (request, response) => {
    const [user, object = '', result, limit] = ['user', 'object', 'result', 'limit'].map((name) =>
      query(request, name),
    );
    const sinceMs = readTime('since', query(request, 'since')) ?? 0;
    const untilMs = readTime('until', query(request, 'until')) ?? Number.POSITIVE_INFINITY;
    if (result && !auditResults.some((known) => known === result)) {
      throw new ShoalError('invalid-argument', `result "${result}": write ${auditResults.join(', ')}`);
    }
    if (limit && !/^\d+$/.test(limit))
      throw new ShoalError('invalid-argument', `limit "${limit}": expected a number of records`);
    const { store } = await managedCluster(host, request);
    const found = store.auditRecords().filter((record) => {
      const timeMs = Date.parse(record.Time);
      if (timeMs < sinceMs || timeMs > untilMs) return false;
      return (
        (!user || record.User === user) && (!result || record.Result === result) && mentions(record, object)
      );
    });
    response.json(limit ? found.slice(Math.max(0, found.length - Number(limit))) : found);
  });
}

/** Records of refused requests list no changes, so also search the request and the reason for the object's name. */
function mentions({ Changes, Request, Reason = '' }: AuditRecord, text: string): boolean {
  const objects = Changes.flatMap(({ Kind, Name }) => [`${Kind}/${Name}`, `${Kind} ${Name}`]);
  return [...objects, Request, Reason].some((one) => one.includes(text));
}
