/** Connections or UDP flows of one row. */
export interface Traffic {
  /** Number of connections that have not closed. */
  readonly open: number;
  /** True if at least one was ever answered. */
  readonly isAnswered: boolean;
  /** Describes what went wrong with connections that should work; null: nothing. `mayMove`: to another backend. */
  trouble(mayMove: boolean): string | null;
  finish(): void;
}
