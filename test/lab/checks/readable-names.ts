/**
 * [pure] Returns the names that can be read in a capture of packets. Plain gRPC has them as UTF-8, in its messages.
 * `names` should have at least 8 characters, because shorter ones may occur by chance in encrypted data.
 */
export const readableNames = (capture: Buffer, names: readonly string[]): readonly string[] =>
  names.filter((name) => capture.includes(name));
