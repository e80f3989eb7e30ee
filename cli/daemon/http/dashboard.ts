/**
 * Serves the dashboard from the daemon. In: browsers' requests. Out: the page, and the responses of the API that it calls.
 * local-server.ts does the same in the client.
 */
import type { Api } from '../../../manager/api/server.ts';
import { isApiPath, originFault, protect, refuse, refuseUpgrade } from '../../dashboard/browser-requests.ts';
import { loadPage } from '../../dashboard/page-files.ts';

export const dashboardPort = 9443;

/**
 * Adds the dashboard's page to `api`, for a TLS listener. Origins are checked, because browsers also send client certificates
 * with cross-site requests.
 */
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
    // Refuse hijacking, because a hijacked connection would bypass the Origin check.
    hijack: () => false,
    upgrade(request, connection, rest) {
      const fault = originFault(request.headers, 'https');
      if (!fault) return api.upgrade(request, connection, rest);
      refuseUpgrade(connection, 403, fault);
      return undefined;
    },
  };
}
