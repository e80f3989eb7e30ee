/** Summarizes an object's state as one word and a level of urgency. A problem that the managers report takes precedence. */

import type { Rows } from '../../../../proto/api/overview.ts';
import { isPastEvent, type Problem, type ProblemKind } from '../../../../proto/api/problems.ts';
import { type ListedVolume, stateText, type VolumeState } from '../../../../proto/api/volumes.ts';
import { isSlotPin } from '../../../../proto/options/volume-mounts.ts';
import { problemsOf } from './problems.ts';

/** The levels of urgency, the most urgent first. */
const tones = ['bad', 'busy', 'good', 'idle'] as const;

export interface Health {
  readonly tone: (typeof tones)[number];
  readonly word: string;
}

export function worst(all: readonly Health[]): Health | undefined {
  const tone = tones.find((tone) => all.some((one) => one.tone === tone));
  return all.find((one) => one.tone === tone);
}

/** Labels for kinds of problems. Kinds that are not listed are shown by their name, written with spaces. */
const problemWords: Partial<Record<ProblemKind, string>> = {
  'node-down': 'down',
  backup: 'backup problem',
  volume: 'volume problem',
  engine: 'engine problem',
  network: 'network problem',
  route: 'route problem',
  clock: 'clock problem',
  certificate: 'certificate problem',
  configuration: 'configuration problem',
};

export function problemHealth({ Kind, IsPlanned }: Problem): Health {
  return {
    tone: IsPlanned || Kind === 'configuration' || isPastEvent(Kind) ? 'busy' : 'bad',
    word: problemWords[Kind] ?? Kind.replaceAll('-', ' '),
  };
}

/** Returns an object's most urgent problem. Planned problems and past events are skipped, so that a normal update is still shown as an update. */
export function mainProblem(id: string): Problem | undefined {
  return problemsOf(id).find(({ IsPlanned, Kind }) => !IsPlanned && !isPastEvent(Kind));
}

export function serviceReason({ ID, Reason }: Rows['service']): string | undefined {
  return mainProblem(ID)?.Cause ?? Reason;
}

/** Returns the health for a task's state, a run's outcome or a request's result. */
export function stateHealth(word: string): Health {
  if (['failed', 'rejected', 'orphaned', 'refused'].includes(word)) return { tone: 'bad', word };
  if (['running', 'complete', 'done'].includes(word)) return { tone: 'good', word };
  return { tone: ['shutdown', 'skipped', 'replaced'].includes(word) ? 'idle' : 'busy', word };
}

export function taskHealth({ ServiceID, State, DesiredState, Reason }: Rows['task']): Health {
  if (DesiredState === 'shutdown' || DesiredState === 'remove') return { tone: 'idle', word: 'stopping' };
  const loop = DesiredState === 'ready' && problemsOf(ServiceID).find(({ Kind }) => Kind === 'crash-loop');
  if (loop) return problemHealth(loop);
  return { tone: State === 'running' && !Reason ? 'good' : 'busy', word: State };
}

export function nodeHealth({ ID, State, Availability, Reason }: Rows['node']): Health {
  const problem = mainProblem(ID);
  if (problem) return problemHealth(problem);
  if (State !== 'ready') return { tone: State === 'down' ? 'bad' : 'busy', word: State };
  if (Reason) return { tone: 'bad', word: 'problem' };
  return Availability === 'active' ? { tone: 'good', word: State } : { tone: 'idle', word: Availability };
}

export function volumeHealth(volume: Pick<ListedVolume, 'Name' | 'State' | 'Mirrors' | 'Backup'>): Health {
  const { Name, State, Mirrors = [], Backup } = volume;
  const isOnlyCopy = Mirrors.length < 2 && !Backup?.LastSuccess && !isSlotPin(Name);
  if (State === 'ready' && isOnlyCopy) return { tone: 'busy', word: 'ready, no backup' };
  const usable: Partial<Record<VolumeState, Health['tone']>> = {
    ready: 'good',
    reserved: 'idle',
    busy: 'busy',
  };
  return { tone: usable[State] ?? 'bad', word: stateText({ State }) };
}

export function isJob({ Mode }: Rows['service']): boolean {
  return Mode.endsWith('Job');
}

export const notRunning: Health = { tone: 'bad', word: 'not running' };

export function serviceHealth(service: Rows['service']): Health {
  const { Update, Running, Desired } = service;
  const problem = mainProblem(service.ID);
  if (problem) return problemHealth(problem);
  if (isJob(service)) return jobHealth(service);
  if (Update?.State.endsWith('paused')) return { tone: 'bad', word: 'update paused' };
  if (Update?.State === 'updating') return { tone: 'busy', word: 'updating' };
  if (Update?.State === 'rollback_started') return { tone: 'busy', word: 'rolling back' };
  const planned = problemsOf(service.ID).find(({ Kind }) => !isPastEvent(Kind));
  if (planned) return problemHealth(planned);
  if (Desired === 0) return { tone: 'idle', word: 'stopped' };
  if (Running === 0) return notRunning;
  return Running < Desired ? { tone: 'busy', word: 'degraded' } : stateHealth('running');
}

function jobHealth(job: Rows['service']): Health {
  const { Running, Completed, Desired, Cron } = job;
  if (Running > 0) return stateHealth('running');
  if (Cron?.LastOutcome === 'failed' || job.HasFailed) return stateHealth('failed');
  if (Cron && Cron.LastOutcome !== 'running') return { tone: 'idle', word: 'scheduled' };
  return stateHealth(Completed >= Desired ? 'complete' : 'waiting');
}
