/** The state of a container that has just been created. */
import type { ContainerRequest, ContainerState } from './engine.ts';

/** Builds a new container's state from its request. The engine need not be queried, because the container has not started yet. */
export function createdContainer(id: string, request: ContainerRequest): ContainerState {
  return {
    id,
    name: request.name,
    labels: request.labels,
    phase: 'created',
    pid: 0,
    exitCode: 0,
    oomKilled: false,
    error: '',
    health: 'none',
    healthOutput: '',
    ports: [],
  };
}
