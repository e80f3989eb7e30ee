import assert from 'node:assert/strict';
import { compile, stackLabels, web } from './files.ts';

describe('Shoal’s options under a service’s labels', () => {
  it('become labels of the service, unless deploy.labels has them', () => {
    const labels =
      'labels: {shoal.backup: "@daily", shoal.backup.keep: "3", shoal.cleanup: keep, team: shop}';
    const { Labels, TaskTemplate } = compile(web(labels, 'deploy: {labels: {shoal.backup.keep: "5"}}'))
      .services[0]!;
    assert.deepEqual([Labels['shoal.backup'], Labels['shoal.backup.keep']], ['@daily', '5']);
    assert.deepEqual(TaskTemplate.ContainerSpec.Labels, {
      ...stackLabels,
      'shoal.cleanup': 'keep',
      team: 'shop',
    });
  });
});
