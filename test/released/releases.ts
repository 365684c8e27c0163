/** The releases that this build stays compatible with, oldest first. */
export interface Release {
  readonly version: string;
  readonly commit: string;
  /** Highest feature level that it supports. */
  readonly featureLevel: number;
}

export const RELEASES: readonly Release[] = [
  { version: "0.1.0", commit: "283156312b8a880a10b018ff35a703877fef1750", featureLevel: 1 },
  { version: "0.2.0", commit: "40a5dd36c9aa6db996a846181b5debb2aee4695a", featureLevel: 5 },
  { version: "0.3.0", commit: "75b0eeb535b02bd84f224af97bb5a34317da1184", featureLevel: 8 },
];

export const NEWEST_RELEASE = RELEASES.at(-1)!; // the list is not empty
