import assert from 'node:assert/strict';
import { fullImageName } from '../../../proto/images/references.ts';

describe('names of images', () => {
  const cases: [string, string][] = [
    ['nginx', 'docker.io/library/nginx:latest'],
    ['docker.io/library/redis:7', 'docker.io/library/redis:7'],
    ['index.docker.io/me/app', 'docker.io/me/app:latest'],
    ['me/app:1@sha256:ab', 'docker.io/me/app:1@sha256:ab'],
    ['reg.example:5000/web', 'reg.example:5000/web:latest'],
    ['localhost/web:2', 'localhost/web:2'],
  ];
  for (const [name, full] of cases) it(`${name} is ${full}`, () => assert.equal(fullImageName(name), full));
});
