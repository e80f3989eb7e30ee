/**
 * The dashboard. In: requests of browsers. Out: the page, and the responses of the API that it calls. This file serves
 * it from the daemon, local-server.ts from the client.
 */
import type { Api } from '../../../manager/api/server.ts';
import { isApiPath, originFault, protect, refuse, refuseUpgrade } from '../../dashboard/browser-requests.ts';
import { loadPage } from '../../dashboard/page-files.ts';

export const dashboardPort = 9443;

/** `api` with the page, for a TLS listener. Browsers send client certificates also in requests of other sites. */
export function withDashboard(api: Api): Api {
  const servePage = loadPage();
  return {
    ...api,
    respond(request, response) {
      protect(response);
      const path = request.url ?? '';
      if (!isApiPath(path)) return servePage(path, request, response);
      const fault = originFault(request.headers, 'https');
      if (fault) refuse(response, 403, fault);
      else api.respond(request, response);
    },
    // A hijacked connection would skip the check of its origin.
    hijack: () => false,
    upgrade(request, connection, rest) {
      const fault = originFault(request.headers, 'https');
      if (!fault) return api.upgrade(request, connection, rest);
      refuseUpgrade(connection, 403, fault);
      return undefined;
    },
  };
}
