/** Decides whether a new container's log gets the default size limit. Pure. */

/** A container's `HostConfig.LogConfig`. */
export interface LogConfig {
  readonly Type?: string;
  readonly Config?: Readonly<Record<string, string>> | null;
}

/** The same 100 MB that Docker's driver `local` keeps. */
const defaultLimit = { 'max-size': '20m', 'max-file': '5' };

/** Adds the limit if the container would get `json-file` without a `max-size`. The options of the request and of the engine win. */
export function withLogLimit(requested: LogConfig | undefined, engine: LogConfig): LogConfig | undefined {
  const Type = requested?.Type || engine.Type;
  // The engine's options apply only to its default driver.
  const options = { ...(Type === engine.Type && engine.Config), ...requested?.Config };
  if (Type !== 'json-file' || 'max-size' in options) return requested;
  return { Type, Config: { ...defaultLimit, ...options } };
}
