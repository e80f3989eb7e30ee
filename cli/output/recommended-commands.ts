/** Makes the commands that messages recommend reach the cluster and the project that the message is about. Pure. */

/** `info`, `setup`, `context` and the commands that act on one node are missing, because messages say where to run those. */
const clusterCommand =
  /(audit|compose|config|dashboard|doctor|image|import|network|node|notify|route|secret|service|stack|task|user|volume)\b|swarm (ca|update|join-token|unlock-key)\b|backup (?!restore|verify)/;
/** As in `run "shoal node ls" on another manager`. */
const runsElsewhere = /[^"`\n]*["`]( \(.*?\))? on\b/;
/** An admin doesn't use the context of the user who got the message. */
const recommendation = new RegExp(
  `(?<![\\w./-]|sudo |admin can allow it: )shoal (?=${clusterCommand.source})(?!${runsElsewhere.source})`,
  'g',
);

/** Inserts `flags`, such as `--context staging`, into each command in `text`. */
export function withFlags(text: string, flags: string | undefined): string {
  return flags ? text.replace(recommendation, () => `shoal ${flags} `) : text;
}

/** Inserts `flags`, such as `-p shop`, into each command for a Compose project in `text`. */
export function withProjectFlags(text: string, flags: string): string {
  const command =
    /\bshoal compose (?=(--profile '\*' down|up|down|ps|logs|exec|run|stop|start|restart|pull|build)\b)/g;
  return flags ? text.replace(command, (start) => `${start}${flags} `) : text;
}
