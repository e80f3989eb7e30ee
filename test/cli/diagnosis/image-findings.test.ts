import assert from 'node:assert/strict';
import { imageFindings } from '../../../cli/diagnosis/image-findings.ts';
import type { ListedImage } from '../../../proto/api/images.ts';

describe('doctor: images', () => {
  const cases: [[number, number, number], string[], string | undefined][] = [
    [[1, 0, 0], ['web'], undefined],
    [[2, 1, 0], ['web'], undefined],
    [[1, 2, 0], ['web'], 'only one manager has all its layers'],
    [[0, 3, 0], ['web'], "no manager has all its layers, so web can't start on other nodes"],
    [[0, 2, 1], ['web'], "no manager that answers has all its layers, so web can't start on other nodes"],
    [[0, 3, 0], [], undefined],
  ];
  for (const [[Complete, Incomplete, Unknown], Services, what] of cases) {
    it(`${Complete} complete, ${Incomplete} incomplete and ${Unknown} unknown copies for [${Services}]: ${what}`, () => {
      const image = {
        Name: 'app:1',
        Digest: 'sha256:0123456789abcdef',
        IsTagged: false,
        Services,
        Copies: { Complete, Incomplete, Unknown },
      };
      assert.equal(imageFindings([image as unknown as ListedImage])[0]?.what, what);
    });
  }
});
