/** Describes a run of the DNS hook. In: the hook, its secret, and a task's output. Out: the job's spec, and the output without the secret. Pure. */
import { type Secret, type ServiceSpec, stackLabel } from '../../proto/objects/objects.ts';
import type { DnsHook } from '../../proto/routes/settings.ts';
import { splitWords } from '../../proto/syntax/command-line.ts';
import { dnsHookStack } from '../model/dns-hook.ts';
import { imagesFor } from '../model/images/image-use.ts';
import type { View } from '../model/view.ts';

export type HookCall = readonly [action: 'present' | 'cleanup', name: string, value: string];

/** A tmpfs, because provider scripts save their credentials in the home directory. */
const home = '/home/dns-hook';
const stopGraceNs = 1e9;
/** Hiding shorter values, such as a provider's name, would garble the output. */
const shortestHidden = 5;
const longestOutput = 600;

/** `suffix` is random, so that nobody can take the job's name in advance. */
export function hookJobSpec(
  view: View,
  hook: DnsHook,
  secret: Secret,
  call: HookCall,
  suffix: string,
): ServiceSpec {
  const File = { Name: 'dns-hook', UID: '0', GID: '0', Mode: 0o444 };
  return {
    Name: `dns-hook-${suffix}`,
    Labels: { [stackLabel]: dnsHookStack },
    Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } },
    TaskTemplate: {
      ContainerSpec: {
        Image: hook.image,
        ...(hook.command && { Command: splitWords(hook.command) }),
        Args: [...call],
        Env: [`HOME=${home}`],
        Mounts: [{ Type: 'tmpfs', Target: home, TmpfsOptions: { Mode: 0o1777 } }],
        Secrets: [{ SecretID: secret.ID, SecretName: secret.Spec.Name, File }],
        Healthcheck: { Test: ['NONE'] },
        StopGracePeriod: stopGraceNs,
      },
      Placement: { Platforms: imagesFor(view, hook.image).map(({ Platform }) => Platform) },
      RestartPolicy: { Condition: 'none' },
      // The cluster's default driver may send the output, and a secret in it, to another system.
      LogDriver: { Name: 'json-file' },
    },
  };
}

/** Returns the end of `output` as one line, without the secret's lines, their values after `=` or `:`, and the parts of these values. */
export function shownOutput(output: string, secret: string): string {
  const hidden = secret
    .split('\n')
    .map((line) => line.replace(/^\s*(?:export )?"?\w+"?\s*(?:=(?![=\s]*$)|:\s)/, '').trim())
    .flatMap((value) => [value, ...value.split(/[\s"',:;={}]+/)])
    .filter((value) => value.length >= shortestHidden)
    .flatMap((value) => [value, encodeURIComponent(value), Buffer.from(value).toString('base64')])
    .sort((a, b) => b.length - a.length);
  const line = hidden
    .reduce((text, value) => text.replaceAll(value, '(hidden)'), output)
    .replace(/[\p{C}\s]+/gu, ' ')
    .trim();
  return line.length > longestOutput ? `...${line.slice(-longestOutput)}` : line;
}
