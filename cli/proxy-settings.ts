/**
 * HTTP proxies belong to the container engine, which pulls the images. shoald connects to that engine, to other nodes
 * and to tasks directly; only notifications and orders of certificates use the proxy of its environment.
 * This file says so to people who give shoald the settings of dockerd.
 */

/** The flags of dockerd, and the key of its file that has them. */
export const proxyFlags = ['http-proxy', 'https-proxy', 'no-proxy'];
export const proxyKeys = ['proxies', ...proxyFlags];

/** Follows the name of a setting. Its value is never shown, because it may contain a password. */
export const proxyAdvice =
  'has no effect on shoald. Images are pulled by the engine: set the proxy for dockerd. "shoal info" shows the one in use. ' +
  'For notifications and ACME, set HTTPS_PROXY in the environment of shoald';

/** Follows the name of a variable. */
export const proxyVariableAdvice =
  'has no effect on shoald, except for notifications and ACME. Images are pulled by the engine: set the proxy for dockerd';

/** The name of a variable of `environment` that sets a proxy. */
export function proxyVariableOf(environment: NodeJS.ProcessEnv): string | undefined {
  return Object.keys(environment).find((name) => /^https?_proxy$/i.test(name) && environment[name]);
}
