import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { compileCompose } from '../../cli/compose/compose.ts';
import { monitoringPath } from './monitoring-files.ts';

describe('the monitoring stack', () => {
  const readFile = (path: string) => readFileSync(path, 'utf8');
  const path = monitoringPath('stack.yml');
  const compile = (environment: Record<string, string>) =>
    compileCompose({ files: [{ path, content: readFile(path) }], environment, readFile }, 'monitoring');

  it('needs a password for Grafana', () => {
    assert.throws(() => compile({}), /GRAFANA_PASSWORD/);
    assert.throws(() => compile({ GRAFANA_PASSWORD: '' }), /GRAFANA_PASSWORD/);
    const grafana = compile({ GRAFANA_PASSWORD: 'a$b: c' }).services.find(
      ({ Name }) => Name === 'monitoring_grafana',
    );
    assert.deepEqual(grafana?.TaskTemplate.ContainerSpec.Env, ['GF_SECURITY_ADMIN_PASSWORD=a$b: c']);
  });

  it('publishes no port', () => {
    const { services } = compile({ GRAFANA_PASSWORD: 'secret' });
    assert.deepEqual(
      services.flatMap(({ EndpointSpec }) => EndpointSpec?.Ports ?? []),
      [],
    );
  });
});
