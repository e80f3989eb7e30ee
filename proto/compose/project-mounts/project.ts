/** The parts of the output of `docker compose config --format json` that matter for mounts. Texts have `$$` for `$`. */

export interface ProjectMount {
  readonly type: string;
  readonly source?: string | undefined;
  readonly target: string;
  readonly read_only?: boolean | undefined;
  readonly bind?: { readonly create_host_path?: boolean | undefined } | undefined;
  readonly volume?:
    | { readonly nocopy?: boolean | undefined; readonly subpath?: string | undefined }
    | undefined;
  readonly tmpfs?: { readonly mode?: number | string | undefined } | undefined;
}

export interface FileReference {
  readonly source: string;
  readonly target?: string | undefined;
}

export interface MountedService {
  readonly volumes?: readonly ProjectMount[] | undefined;
  readonly configs?: readonly FileReference[] | undefined;
  readonly secrets?: readonly FileReference[] | undefined;
  readonly scale?: number | undefined;
  readonly deploy?:
    | {
        readonly mode?: string | undefined;
        readonly replicas?: number | undefined;
        readonly labels?: Readonly<Record<string, string>> | undefined;
        readonly placement?: { readonly constraints?: readonly string[] | undefined } | undefined;
      }
    | undefined;
}

export interface ProjectVolume {
  readonly name?: string | undefined;
  readonly driver?: string | undefined;
  readonly driver_opts?: Readonly<Record<string, string>> | undefined;
  readonly labels?: Readonly<Record<string, string>> | undefined;
}

export interface MountedProject {
  readonly name?: string | undefined;
  readonly services?: Readonly<Record<string, MountedService>> | undefined;
  readonly volumes?: Readonly<Record<string, ProjectVolume | null>> | undefined;
  readonly configs?: Readonly<Record<string, unknown>> | undefined;
  readonly secrets?: Readonly<Record<string, unknown>> | undefined;
}

export const stickyLabel = 'shoal.volume.sticky';

export function escaped(text: string): string {
  return text.replaceAll('$', '$$$$');
}

export function unescaped(text: string): string {
  return text.replaceAll('$$', '$');
}

/** Whether the user wants the service to use whatever each node has. */
export function runsAnywhere({ deploy }: MountedService): boolean {
  return deploy?.mode?.startsWith('global') === true || deploy?.labels?.[stickyLabel] === 'false';
}

export function replicasOf({ deploy, scale }: MountedService): number {
  const most = deploy?.labels?.['shoal.autoscale.max'];
  return most === undefined ? (deploy?.replicas ?? scale ?? 1) : Number(most);
}
