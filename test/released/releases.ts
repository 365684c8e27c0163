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
  { version: "0.4.0", commit: "f0c2345bd07e3de805da27255042c49e1ed90b05", featureLevel: 9 },
];

export const NEWEST_RELEASE = RELEASES.at(-1)!; // the list is not empty

/** The last release whose roles share one key, and whose chart has a StatefulSet. Its upgrade converts both. */
export const RELEASE_0_3 = RELEASES.find(({ version }) => version === "0.3.0")!; // see above
