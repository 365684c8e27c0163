/**
 * Public interface of the consensus module. The rest of the Manager imports only this file.
 *
 * `createRaftNode` builds one replica: the pure core (`core/`), its storage, its transport and the loop that drives
 * them (`node.ts`). The caller passes the replicated state machine. It gets committed entries in order, each exactly
 * once per process after a restore from the newest snapshot.
 */
export type {
  RaftNode,
  RaftNodeConfig,
  RaftStatus,
  RaftMember,
  MembershipChange,
  ReplicatedStateMachine,
  CommittedEntry,
  Proposal,
  RaftEvents,
  ServiceLinks,
} from "./raft-node.js";
export { createRaftNode, PAYLOAD_BYTES_MAX } from "./node.js";
export {
  isCompleteSnapshotFile,
  readSnapshotFile,
  snapshotFileParts,
  writeSnapshotFile,
  type SnapshotFile,
  type SnapshotFileFacts,
} from "./snapshot-file.js";
export { exportDataFolder, readLog } from "./export-folder.js";
export { SYNCED } from "./storage/synced.js";
export { restoreDataFolder, type RestoreOptions } from "./storage/restore-folder.js";
