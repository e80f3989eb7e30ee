/**
 * Converts the states that an agent finds at its start. Pure. In: a state as any release saved it. Out: the present form.
 *
 * The readers call these functions, so that a full disk doesn't close ports or routes. The key of routes.json is also unknown until the node is unlocked.
 */

interface SavedNetworkState {
  readonly networks: readonly object[];
  readonly services: readonly {
    readonly ports: readonly object[];
    readonly boundPorts?: readonly object[];
  }[];
}

/** network.json has no assignable ranges up to 0.5.0. From 0.3.0 to 0.6.0, it has the ports with an address in a list of their own. */
export function migrateNetworkState<State>(saved: SavedNetworkState): State {
  return {
    ...saved,
    networks: saved.networks.map((network) => ({ assignableRanges: [], ...network })),
    services: saved.services.map(({ boundPorts = [], ...service }) => ({
      ...service,
      ports: [...service.ports, ...boundPorts],
    })),
  } as State;
}

/** routes.json of 0.3.0 has no passwords. */
export function migrateServedState<State>(saved: object): State {
  return { passwords: {}, ...saved } as State;
}
