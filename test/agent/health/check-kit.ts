/** Health check items, and a certificate for the services that they ask. */
import type { DipId, PoolId } from "../../../lib/core/brands.js";
import type { HealthCheckItem } from "../../../lib/dataplane/host-items.js";

export const KEY = `-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgrv881lrfcCmI9Jas
seIHP6pUXVmh/Y/J2sEhVZ9KqAGhRANCAASBGGth2/WIBcxIu9w4b9BzRvwfmQV2
UjOfHLF+vUyg5CfoGJfvuH+O3+kRACWfij0j8przlEknl09LzD/M7SIc
-----END PRIVATE KEY-----`;
export const CERTIFICATE = `-----BEGIN CERTIFICATE-----
MIIBgjCCASegAwIBAgIUeb3DULRxxEbR/+uapnuiwmBFvtwwCgYIKoZIzj0EAwIw
FTETMBEGA1UEAwwKcHJvYmUudGVzdDAgFw0yNjExMjEwNzI0MjNaGA8yMTI2MTAy
ODA3MjQyM1owFTETMBEGA1UEAwwKcHJvYmUudGVzdDBZMBMGByqGSM49AgEGCCqG
SM49AwEHA0IABIEYa2Hb9YgFzEi73Dhv0HNG/B+ZBXZSM58csX69TKDkJ+gYl++4
f47f6REAJZ+KPSPymvOUSSeXT0vMP8ztIhyjUzBRMB0GA1UdDgQWBBSXXOxPw+dp
2U7lRFxRV3oJzNLbvDAfBgNVHSMEGDAWgBSXXOxPw+dp2U7lRFxRV3oJzNLbvDAP
BgNVHRMBAf8EBTADAQH/MAoGCCqGSM49BAMCA0kAMEYCIQD0l7fmzFR/Cwm9ncUP
ZQsSCxHYg927WwTyok4afboWCAIhANUi1/gkZ/5mKispwHLunmN0Hg/3II59nknt
UqTJtAsC
-----END CERTIFICATE-----`;

/** By default TCP to port 8080 of DIP 1, every 5 s. */
export const healthCheckItem = (fields: Partial<HealthCheckItem> = {}): HealthCheckItem => ({
  kind: "probe",
  poolId: 1 as PoolId,
  dipId: 1 as DipId,
  protocol: "tcp",
  port: 8_080,
  intervalSeconds: 5,
  timeoutSeconds: 2,
  healthyThreshold: 2,
  unhealthyThreshold: 3,
  ...fields,
});
