/** Makes the commands that messages recommend reach the cluster that the message is about. Pure. */

/** `info`, `setup`, `context` and the commands that act on one node are missing, because messages say where to run those. */
const clusterCommand =
  /(audit|compose|config|dashboard|doctor|image|import|network|node|notify|route|secret|service|stack|task|user|volume)\b|swarm (ca|update|join-token|unlock-key)\b|backup (?!restore|verify)/;
/** As in `run "shoal node ls" on another manager`. */
const runsElsewhere = /[^"`\n]*["`]( \(.*?\))? on\b/;
const recommendation = new RegExp(
  `(?<![\\w./-]|sudo )shoal (?=${clusterCommand.source})(?!${runsElsewhere.source})`,
  'g',
);

/** Inserts `flags`, such as `--context staging`, into each command in `text`. */
export function withFlags(text: string, flags: string | undefined): string {
  return flags ? text.replace(recommendation, () => `shoal ${flags} `) : text;
}
