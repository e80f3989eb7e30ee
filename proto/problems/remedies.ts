/** Makes remedies, and writes them as text. Pure. */
import type { Advised, Remedy } from '../api/problems.ts';
import { type Service, stackLabel } from '../objects/objects.ts';
import { duration } from '../syntax/duration.ts';
import { projectServiceLabel } from '../syntax/host-directory.ts';
import { shoal } from '../syntax/recommended-commands.ts';

export function advised(Advice: readonly Remedy[]): Advised {
  return { Advice, Remedies: Advice.map((remedy) => remedyLine(remedy)) };
}

export function readOnly(Text: string, Command: string, Host?: string): Remedy {
  return { Text, Command, ...(Host && { Host }), IsReadOnly: true };
}

export const doctorCommand = `${shoal} doctor`;
export const encryptCommand = `${shoal} swarm update --encrypt`;

export const pruneRemedy: Remedy = {
  Text: 'to remove unused untagged images',
  Command: `${shoal} doctor --fix`,
};

export function clockRemedies(Text: string, Host: string): Remedy[] {
  return [
    { Text, Command: 'timedatectl set-ntp true', Host },
    { Text: 'if that says "NTP not supported"', Command: 'apt-get install systemd-timesyncd', Host },
  ];
}

export function hungNamesRemedy(Host: string): Remedy {
  return { Text: 'if shoal-names hangs, to have it restarted', Command: 'pkill -KILL -x shoal-names', Host };
}

export function restartRemedy({ Spec: { Name, Labels } }: Service): Remedy {
  const setting =
    projectServiceLabel in Labels ? '"restart: unless-stopped"' : 'the restart_policy "condition: any"';
  const inFile = `give ${Name} ${setting} in its compose file; until the next deploy, this does the same`;
  const Command = `${shoal} service update --restart-condition any ${Name}`;
  return { Text: stackLabel in Labels ? inFile : 'to restart it', Command };
}

/** The text of a remedy without its command. With `nowMs`, it includes the age of the data. */
export function remedySentence({ Text, Host, DataFrom }: Remedy, nowMs?: number): string {
  const age =
    DataFrom && nowMs !== undefined
      ? ` (the data is ${duration(nowMs - Date.parse(DataFrom)).toLowerCase()} old)`
      : '';
  return `${Text}${age}${Host ? `, on ${Host}` : ''}`;
}

export function remedyLine(remedy: Remedy, nowMs?: number): string {
  return [remedySentence(remedy, nowMs), remedy.Command].filter(Boolean).join(': ');
}

/** The constraint from `compose up` keeps a volume on its node, and ends with the services. */
export const leavingPinnedNode = `run \`${shoal} compose --profile '*' down\` in the project's directory, then \`${shoal} volume move VOLUME NODE\` for each of its volumes there, and then your usual \`up\`, with its profiles and flags. If your files have a constraint on node.id, change it too`;
