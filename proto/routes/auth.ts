/** The route option `auth=SERVICE:PORT/PATH`, which asks a service about each request. Pure. In: the option's value. Out: its parts, and the service that it names. */
import { type Labels, stackLabel } from '../objects/objects.ts';
import { routeLabel } from '../objects/route-label.ts';

/** The option `route.authFor` of the service that is asked. */
export const authForLabel = 'shoal.route.auth-for';
/** How long the service may take for an answer. */
export const authTimeoutSeconds = 10;
export const longestAuthPath = 200;
/** What a node passes on of an answer. Headers count only if they go with the application's request or response. */
export const authLimits = { bodyBytes: 32 * 1024, headerBytes: 16 * 1024, cookies: 8 };

export interface Auth {
  /** A name within the route's stack, or a full name. */
  readonly service: string;
  readonly port: number;
  /** It may end with a query. */
  readonly path: string;
}

export function parseAuth(text: string): Auth | undefined {
  const [, service, port, path = '/'] =
    /^([a-z\d][\w.-]{0,62}):([1-9]\d{0,4})(\/[\w.~@+/?=&:%-]*)?$/i.exec(text) ?? [];
  const isValid = service !== undefined && Number(port) <= 65_535 && path.length <= longestAuthPath;
  return isValid ? { service, port: Number(port), path } : undefined;
}

export function formatAuth({ service, port, path }: Auth): string {
  return `${service}:${port}${path}`;
}

/** Whether HAProxy may send requests to a service with these labels. */
export function isRouteTarget(labels: Labels | undefined): boolean {
  return labels?.[routeLabel] !== undefined || labels?.[authForLabel] !== undefined;
}

/**
 * Returns the full name of the service that `auth` means in a route of `stack`. `labelsOf` returns undefined for a name without a service. A client sees
 * the service's answers, so one outside of the stack must have agreed.
 */
export function authServiceName(
  { service }: Auth,
  stack: string | undefined,
  labelsOf: (name: string) => Labels | undefined,
): string | undefined {
  const isOwn = (name: string) => isRouteTarget(labelsOf(name)) && labelsOf(name)?.[stackLabel] === stack;
  if (stack && isOwn(`${stack}_${service}`)) return `${stack}_${service}`;
  return isOwn(service) || labelsOf(service)?.[authForLabel] === 'cluster' ? service : undefined;
}

/** The texts are the same for a missing service and a private one, because the reader may be limited to the route's stack. */
export function whyNotAsked({ service }: Auth) {
  return {
    cause: `there is no service ${service} that its option auth may ask`,
    remedy: `correct the name, or deploy that service. A service of another stack needs the label ${authForLabel}=cluster, and any other needs a route or ${authForLabel}=stack`,
  };
}

export function missingAuthService(route: string, auth: Auth) {
  const { cause, remedy } = whyNotAsked(auth);
  return { message: `the route ${route} answers 503, because ${cause}`, remedy };
}
