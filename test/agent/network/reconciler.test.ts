import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { DesiredDataPlane } from '../../../agent/network/desired-state.ts';
import type { Kernel } from '../../../agent/network/kernel/kernel.ts';
import {
  DataPlaneReconciler,
  type EngineNetworks,
  type ReconcilerParts,
} from '../../../agent/network/reconciler.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';

describe('the reconciler of a data plane', () => {
  it('removes a former network before it creates one with the same subnet', async () => {
    let holder: string | undefined;
    const networks: EngineNetworks = {
      async ensureOverlay({ id }) {
        holder ??= id;
        assert.equal(holder, id, 'Pool overlaps with other one on this address space');
        return id;
      },
      async pruneOverlays(ids) {
        if (!ids.has(holder!)) holder = undefined;
        return new Set();
      },
    };
    const kernel = { run: async () => '', settings: async () => new Map() } as unknown as Kernel;
    const parts = { rules: { allowed: (all: unknown) => all }, planOptions: () => ({}) } as ReconcilerParts;
    const folder = mkdtempSync(join(tmpdir(), 'shoal-reconciler-'));
    const reconciler = new DataPlaneReconciler(
      { kernel, networks, folder, clock: new VirtualClock(), log: silentLog },
      parts,
    );
    try {
      for (const id of ['old', 'new']) {
        const network = { id, vxlanId: 7, subnets: ['10.0.1.0/24'], gateways: [], peers: [] };
        const desired = { networks: [network], services: [] } as unknown as DesiredDataPlane;
        reconciler.invalidate();
        const problems = await reconciler.run({ desired, syncRules: async () => {}, isLast: false });
        assert.deepEqual([problems, holder], [[], id]);
      }
    } finally {
      rmSync(folder, { recursive: true });
    }
  });
});
