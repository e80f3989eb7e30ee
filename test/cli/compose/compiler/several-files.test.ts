/** Tests that a service defined in several files is merged as `docker stack deploy` merges it. */
import assert from 'node:assert/strict';
import { compile, web } from './files.ts';

const later = (...lines: string[]) =>
  ['services:', '  web:', ...lines.map((line) => `    ${line}`)].join('\n');

describe('compose: a service in several files', () => {
  const taskOf = (first: string[], second: string[], environment: Record<string, string> = {}) =>
    compile([web(...first), later(...second)], {}, environment).services[0]!.TaskTemplate;

  it('loses its log options when a later file sets another log driver', () => {
    const first = ['logging: {driver: syslog, options: {syslog-address: "udp://a"}}'];
    assert.deepEqual(taskOf(first, ['logging: {driver: json-file}']).LogDriver, { Name: 'json-file' });
    const { Options } = taskOf(first, ['logging: {options: {tag: a}}']).LogDriver!;
    assert.deepEqual(Options, { 'syslog-address': 'udp://a', tag: 'a' });
  });

  it('keeps a variable’s value unless the later file or the user’s environment sets one', () => {
    const env = (environment: Record<string, string>) =>
      taskOf(['environment: {A: 1, B: 2}'], ['environment: [A, B=3]'], environment).ContainerSpec.Env;
    assert.deepEqual(env({}), ['A=1', 'B=3']);
    assert.deepEqual(env({ A: 'mine' }), ['A=mine', 'B=3']);
  });

  it('keeps its image when the later file’s image is an unset variable', () => {
    assert.equal(taskOf([], ['image: $IMAGE']).ContainerSpec.Image, 'nginx');
  });

  it('gets an empty label when the later file lists the label without a value', () => {
    assert.equal(taskOf(['labels: {a: b}'], ['labels: [a]']).ContainerSpec.Labels?.a, '');
  });

  it('has the hosts and name servers of all files', () => {
    const { Hosts, DNSConfig } = taskOf(
      ['extra_hosts: {b: 10.0.0.2, a: 10.0.0.1}', 'dns: 1.1.1.1'],
      ['extra_hosts: ["c:[::1]"]', 'dns: [8.8.8.8]'],
    ).ContainerSpec;
    assert.deepEqual(Hosts, ['10.0.0.1 a', '10.0.0.2 b', '::1 c']);
    assert.deepEqual(DNSConfig, { Nameservers: ['1.1.1.1', '8.8.8.8'] });
  });
});
