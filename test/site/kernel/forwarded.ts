/** Numbers of packets that the programs in this process have forwarded by themselves. */
export const forwardedByKernel = { muxes: 0, hosts: 0 };
