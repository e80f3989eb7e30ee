/** The processes of many containers at once. */

/** The columns of `ps -ef`, which Docker's `top` also has. */
export const processTitles = ['UID', 'PID', 'PPID', 'C', 'STIME', 'TTY', 'TIME', 'CMD'] as const;

/** Rows with those columns: by container ID from a node, and by task ID from GET /stacks/{name}/top. */
export type ProcessLists = Partial<Record<string, string[][]>>;
