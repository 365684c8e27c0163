/** Numbers of packets that the programs of all sites in this process have forwarded by themselves. */
export const forwardedByKernel = { muxes: 0, hosts: 0 };
