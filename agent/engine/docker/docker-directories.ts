/** Finds the directories that a Docker Engine fills. With the containerd image store, its images are under containerd's root. */
import { readFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { EngineDirectories } from '../engine.ts';

export interface StorageInfo {
  readonly DockerRootDir?: string;
  readonly DriverStatus?: readonly (readonly string[])[] | null;
  /** Since Engine 27. */
  readonly Containerd?: { readonly Address?: string } | null;
}

const readText = (path: string) => readFile(path, 'utf8').catch(() => undefined);

export async function directoriesOf(
  info: StorageInfo,
  read = readText,
): Promise<EngineDirectories | undefined> {
  const { DockerRootDir: root, DriverStatus, Containerd } = info;
  if (!root) return undefined;
  if (!DriverStatus?.some(([, value]) => value?.startsWith('io.containerd.snapshotter.')))
    return { root, images: root };
  // No API of the engine has containerd's root. An engine that starts its own containerd writes the settings beside the socket.
  const socket = Containerd?.Address || '/run/docker/containerd/containerd.sock';
  const settings =
    (await read(join(dirname(socket), 'containerd.toml'))) ??
    (await read('/etc/containerd/config.toml')) ??
    '';
  // Tables of plugins have keys of the same name.
  const [topLevel = ''] = settings.split(/^\s*\[/m);
  return { root, images: /^\s*root\s*=\s*(["'])(.+?)\1/m.exec(topLevel)?.[2] ?? '/var/lib/containerd' };
}
