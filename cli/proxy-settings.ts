/**
 * Holds the advice for users who pass dockerd's proxy settings to shoald. HTTP proxies must be set on the container engine, which pulls the images.
 * shoald connects directly to the engine, to other nodes and to tasks. Only notifications and certificate orders use the proxy from shoald's
 * environment.
 */

/** dockerd's proxy flags, and the key for proxies in its configuration file. */
export const proxyFlags = ['http-proxy', 'https-proxy', 'no-proxy'];
export const proxyKeys = ['proxies', ...proxyFlags];

/** Advice that is printed after a setting's name. The setting's value is never shown, because it may contain a password. */
export const proxyAdvice =
  'has no effect on shoald. Images are pulled by the engine: set the proxy for dockerd. "shoal info" shows the current proxy. ' +
  'For notifications and ACME, set HTTPS_PROXY in the environment of shoald';

/** Advice that is printed after the name of an environment variable. */
export const proxyVariableAdvice =
  'has no effect on shoald, except for notifications and ACME. Images are pulled by the engine: set the proxy for dockerd';

/** Returns the name of a proxy variable that is set in `environment`, if there is one. */
export function proxyVariableOf(environment: NodeJS.ProcessEnv): string | undefined {
  return Object.keys(environment).find((name) => /^https?_proxy$/i.test(name) && environment[name]);
}
