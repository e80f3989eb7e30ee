/** Notifies listeners once of each change of a member's leader, role, term or members. */
import type { RaftStatus } from './raft-node.ts';

export class StatusListeners {
  readonly #listeners = new Set<(status: RaftStatus) => void>();
  #reported = '';

  /** Returns a function that removes the listener. */
  add(listener: (status: RaftStatus) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /**
   * To be called when the status may have changed. Changes of commit indexes and activity alone are not reported.
   */
  notify(statusNow: () => RaftStatus): void {
    if (this.#listeners.size === 0) return;
    const status = statusNow();
    const { role, term, leader } = status;
    const members = status.members.map(({ isActive, ...member }) => member);
    const reported = JSON.stringify([role, term, leader, members]);
    if (reported === this.#reported) return;
    this.#reported = reported;
    for (const listener of [...this.#listeners]) listener(status);
  }
}
