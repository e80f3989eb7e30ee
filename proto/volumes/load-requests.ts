/** The leader's request to load a dump. It carries the service's secrets, which agents neither store nor log. */

export interface StagedVolume {
  readonly name: string;
  readonly staging: string;
  readonly targets: readonly string[];
}

export interface LoadRequests {
  /**
   * Starts the service's server on empty staging volumes and without a network, feeds the dump to `command`, and stops
   * the server. Each request starts again from empty volumes.
   */
  'load-dump': {
    request: {
      /** A task of the service with its secrets and configs, as the dispatcher would send them; see `jsonWithBytes`. */
      readonly assignment: string;
      readonly command: string;
      /** The staging volume that has the dump. */
      readonly dump: string;
      /** The staging volumes that take the place of the service's volumes, with their paths in the container. */
      readonly volumes: readonly StagedVolume[];
      /** Like `volumes`, but these have their restored files already, and are not emptied. */
      readonly restored?: readonly StagedVolume[];
    };
    response: Record<string, never>;
    progress: { readonly text: string; readonly bytes?: number; readonly totalBytes?: number };
  };
}
