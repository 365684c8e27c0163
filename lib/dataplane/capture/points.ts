/** [pure] Points on a packet's path where captures see it. The numbers are those of `CapturePoint` in the API. */
export const POINT = {
  /** At a MUX, as the router sent it. */
  muxReceived: 1,
  /** At a MUX, with the outer header. */
  muxSent: 2,
  /** At a host, from the network, before translation. */
  hostReceived: 3,
  /** At a host, to the backend, after translation. */
  toBackend: 4,
  /** At a host, from the backend, before translation. */
  fromBackend: 5,
  /** At a host, to the network, after translation. */
  hostSent: 6,
} as const;

export type CapturePoint = (typeof POINT)[keyof typeof POINT];
