/** What all stored objects have in common. */

export interface Version {
  /** Raft index of the last change. */
  Index: number;
}

/** The common fields of stored objects. */
export interface Meta<I> {
  ID: I;
  Version: Version;
  CreatedAt: string;
  UpdatedAt: string;
}
