/** Assembles the `shoal` program from all its commands. */
import type { Command } from 'commander';
import { commandWordOf } from '../bundled-program.ts';
import { addCompletionCommands } from '../completion/completion-command.ts';
import { addDashboardCommand } from '../dashboard/dashboard-command.ts';
import { addImportCommand } from '../import/import-command.ts';
import { addAudit } from './access/audit.ts';
import { addUserCommands } from './access/user.ts';
import { addBackupCommands } from './backup.ts';
import { addComposeCommands } from './compose/compose.ts';
import { addContextCommands } from './context.ts';
import { addDockerHints } from './docker-command-hints.ts';
import { addDoctor } from './doctor.ts';
import { addImageCommands } from './image/image.ts';
import { addNetworkCommands } from './network.ts';
import { addNodeCommands } from './node.ts';
import { addNotifyCommands } from './notify.ts';
import { type AddCommands, programWith } from './program.ts';
import { addRouteCommands } from './route/route.ts';
import { addSecretConfigCommands } from './secret-config.ts';
import { addServiceCommands } from './service/service.ts';
import { addTaskCommands } from './service/why.ts';
import { addSetupCommand } from './setup.ts';
import { addStackCommands } from './stack/stack.ts';
import { addSwarmCommands } from './swarm.ts';
import { addSystemCommands } from './system.ts';
import { addVolumeCommands } from './volume/volume.ts';

/** Each top-level command, with the function that declares it. */
const groups = new Map<string, AddCommands>([
  ['setup', addSetupCommand],
  ['context', addContextCommands],
  ['swarm', addSwarmCommands],
  ['node', addNodeCommands],
  ['service', addServiceCommands],
  ['task', addTaskCommands],
  ['stack', addStackCommands],
  ['compose', addComposeCommands],
  ['image', addImageCommands],
  ['secret', (program, context) => addSecretConfigCommands(program, context, 'secret')],
  ['config', (program, context) => addSecretConfigCommands(program, context, 'config')],
  ['network', addNetworkCommands],
  ['route', addRouteCommands],
  ['volume', addVolumeCommands],
  ['user', addUserCommands],
  ['audit', addAudit],
  ['backup', addBackupCommands],
  ['import', addImportCommand],
  ['version', addSystemCommands],
  ['info', addSystemCommands],
  ['doctor', addDoctor],
  ['notify', addNotifyCommands],
  ['dashboard', addDashboardCommand],
  ['completion', addCompletionCommands],
]);

/** If `words` name a command, the program has only that one, because declaring all of them takes longer than most commands. */
export function makeProgram(words: readonly string[] = []): Command {
  const named = groups.get(commandWordOf(words));
  return programWith(named ? [named] : [...new Set(groups.values()), addDockerHints]);
}
