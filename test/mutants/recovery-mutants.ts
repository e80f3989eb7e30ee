/** Planted bugs in autolock, forced recovery and backups. */
import { type Mutant, mutantsOf } from './mutant.ts';

const manager = mutantsOf('');

export const recoveries: readonly Mutant[] = [
  manager(
    'a data key that was in plain text stays in use',
    'key-sealer',
    'isNewKey ? withNewDataKey(dataKeys, random) : dataKeys',
    'dataKeys',
  ),
  manager(
    'a changed unlock key is ignored',
    'key-sealer',
    'await (sealIdentity ? sealIdentity(unlockKey, sealDataKeys) : sealDataKeys());',
    ';',
  ),
  manager(
    'the node’s key is sealed and the log’s is not',
    'key-sealer',
    'sealIdentity ? sealIdentity(unlockKey, sealDataKeys) : sealDataKeys()',
    'sealIdentity ? sealIdentity(unlockKey, async () => {}) : sealDataKeys()',
  ),
  manager(
    'a forced new cluster may be empty',
    'manager',
    "if (this.store.cluster() !== undefined && this.store.get('node', this.nodeId) !== undefined)",
    'if (true)',
  ),
  manager(
    'a backup does not wait for what was acknowledged',
    'manager',
    'await this.raft.readBarrier();\n        const { appliedIndex, term, members }',
    'const { appliedIndex, term, members }',
  ),
  manager(
    'a forced new cluster loses entries not known to be committed',
    'raft/recovery',
    'const index = storage.lastIndex();\n    const base = storage.firstIndex();',
    'const index = storage.initialState().hardState.commit;\n    const base = storage.firstIndex();',
  ),
  manager(
    'a forced new group has the term of the old one',
    'raft/recovery',
    'hardState.term, mark.term) + 1',
    'hardState.term, mark.term)',
  ),
  manager(
    'a forced new group keeps lost members',
    'raft/recovery',
    'directory = onlyMember(directory, self);\n    const snapshot',
    'const snapshot',
  ),
  manager(
    'a restored cluster reuses versions',
    'backup/restore',
    'index: facts.index + indexGap,',
    'index: facts.index + 1,',
  ),
  manager(
    'old managers keep their role after a restore',
    'backup/restore',
    "Spec: { ...Spec, Role: 'worker' },",
    'Spec,',
  ),
];
