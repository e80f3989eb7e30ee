/** Runs the manual's commands on the lab's hosts and its workstation. It substitutes only what the lab lacks: public addresses, registries and S3. */
import assert from 'node:assert/strict';
import { registryAddress } from '../images/registry.ts';
import { waitFor } from '../lab.ts';
import type { Pebble } from '../routes/pebble.ts';
import type { SetupLab, SetupWorkstation } from '../setup/setup-lab.ts';
import { documentedTarget } from '../volumes/documented-commands.ts';
import type { DebianHost } from './debian-lab.ts';
import { blocksIn } from './documented-commands.ts';

/** Makes the example in the current directory use the images of the lab's registry. */
export const useLabImages = `sed -i -E 's#image: (\\w+):.*#image: ${registryAddress}/\\1:1#' *.yml`;

type Machine = DebianHost | SetupWorkstation;

export class Reader {
  /** The hosts that the pages call h1, h2 and h3. */
  hosts: readonly DebianHost[];
  readonly #workstation: SetupWorkstation;
  readonly #acmeFlags: string;
  readonly #rootFile: string;
  #token = '';

  constructor(lab: SetupLab, pebble: Pebble) {
    const onHosts = (text: string) => text.replace(lab.sharedDir, '/mnt');
    this.hosts = lab.hosts;
    this.#workstation = lab.workstation;
    this.#acmeFlags = onHosts(pebble.flags.join(' '));
    this.#rootFile = onHosts(pebble.rootFile);
  }

  /** Returns one function for each code block below `heading`. Each function runs `prefix` and then the block, and returns the output. */
  blocks(page: string, heading: string): ((prefix?: string) => Promise<string>)[] {
    return blocksIn(`docs/${page}`, heading).map(({ where, script }) => async (prefix = '') => {
      const names = where === 'on each machine' ? ['h1', 'h2', 'h3'] : (where.match(/h\d/g) ?? ['h1']);
      const hosts: Machine[] =
        where === 'on your machine'
          ? [this.#workstation]
          : names.map((name) => this.hosts[Number(name[1]) - 1]!);
      const outputs = await Promise.all(hosts.map((host) => this.#run(host, `${prefix}\n${script}`)));
      return outputs.join('\n');
    });
  }

  /** Runs all blocks below `heading`, and returns their output. */
  async follow(page: string, heading: string, prefix?: string): Promise<string> {
    let output = '';
    for (const block of this.blocks(page, heading)) output += `${await block(prefix)}\n`;
    return output;
  }

  async #run(host: Machine, script: string): Promise<string> {
    let output = '';
    for (const part of script.split(/^(curl .*)\n/m).filter((text) => text.trim() !== '')) {
      if (part.startsWith('curl ')) await this.request(host, part);
      else output += await host.shell(this.#inLab(part));
    }
    this.#token = /SWMTKN\S+/.exec(output.split('To add a manager').at(-1)!)?.[0] ?? this.#token;
    return output;
  }

  /**
   * Runs a request from the manual. The comment at the end of `line` is the expected response. Once the application has counted a request, the request
   * is not retried, because a retry would hide lost visits.
   */
  async request(host: Machine, line: string): Promise<void> {
    const [command, expected] = line.split(/ +# /) as [string, string];
    const answer = await waitFor(`"${expected}" from ${command}`, 120_000, async () => {
      const text = await host.shell(`${this.#inLab(command)} -sS --max-time 30 --cacert ${this.#rootFile}`);
      assert.ok(text === expected || text.startsWith('Visit'), text);
      return text;
    });
    assert.equal(answer, expected);
  }

  #inLab(script: string): string {
    return script
      .replace('apt-get update\n', '')
      .replace(/\.\/(shoal_.*)_amd64/, '/mnt/$1_*')
      .replace(/10\.77\.0\.1(\d)/g, (_, number) => this.hosts[number - 1]!.address)
      .replace(/SWMTKN\S+/, this.#token)
      .replace('--acme-agree', `$& ${this.#acmeFlags}`)
      .replace('cd ~/shop', `$& && ${useLabImages}`)
      .replace(/shoal (compose up|stack plan|stack deploy)/g, '$& --with-registry-auth')
      .replace(documentedTarget, '/srv/nfs/backups');
  }
}
