/** Examples for the help. Each command shows those that begin with its words. */
export const EXAMPLES: readonly string[] = `
expose web --port 80 --to web1,web2,web3
expose web --port 443:8443
expose dns --port 53/udp,53 --to 10.0.0.11,10.0.0.12
expose ftp --port 21,30000-30100 --to ftp1,ftp2
expose web --outbound
expose web --port 80 --slow-start 30s --max-connections 200
expose web --port 80,443 --pool green --to web4,web5
expose api --port 6443 --to cp1,cp2,cp3 --probe https://:6443/readyz
expose db --port 5432 --to a,b --primary --probe http://:8008/primary
status
status -o json
pool health web
pool add web web4
pool add web 10.0.0.20 --backup
pool remove web web4
pool weight web web4 20
pool drain web web4 --wait
pool undrain web web4
pool switch db db2
get vips
get pool web -o yaml
describe vip web
top
top web --by client --sort new
console

start --demo
init --addresses 10.0.0.50-10.0.0.59
init --addresses 203.0.113.0/28 --router 10.0.0.1
join 10.0.0.11 TOKEN
join 10.0.0.11 TOKEN --roles host
leave --dry-run
server list
server remove web2
server prometheus
site render site.yaml --out rendered

apply -f web.yaml
plan -f web.yaml
diff -f web.yaml
edit pool web
delete vip web
wait vip/web --for serving --within 30s
history vip/web
rollback vip web
explain vip.rules

scope tcp web 80
scope udp web 8080 --payload hello
scope outbound 10.0.0.11
flow list --vip web --failed
flow why tcp 198.51.100.10:40000 10.0.0.50:80
flow explain tcp 198.51.100.10:40000 10.0.0.50:80
flow diff "tcp:10.0.0.7:40000->10.0.0.50:80" \\
    "tcp:10.0.0.7:40001->10.0.0.50:80"
flow reset --dip 10.0.0.12
capture start --vip web --filter "tcp port 80"
capture list
capture stop
capture get packets.pcapng
dip list
dip sockets 10.0.0.11
snat list --vip web
snat who 10.0.0.50:40001/tcp
snat usage --vip web
snat forecast
reach --from 10.9.0.0/16 --to web
path show shop
dns zone

restart
host drain web2 --reason "new kernel"
host undrain web2
host fence web2 --reason "switched off"
host remove web2
mux drain web1
mux undrain web1
mux remove web1
mux rotate-key
vip show web
vip withdraw web --reason flood --for 10m
vip restore web
cluster status
cluster upgrade
cluster add 6 --raft-address 10.0.0.6:7100 --api-address 10.0.0.6:7400
cluster promote 6 --replacing 2
cluster remove 2
cluster transfer 3
cluster log --config /etc/ananta/manager.json
cluster snapshot save backup.snap
cluster snapshot backup /srv/backups --keep 14
cluster snapshot status backup.snap
cluster snapshot restore backup.snap --config manager.json
recover --dry-run
recover --from backup.snap
readdress --dry-run

token create --roles mux,host --life 1h --uses 1
token list
token revoke 3fa91c
credential create operator/anna
credential create viewer/grafana --life 90d
credential list
credential revoke operator/anna
ca show
ca rotate
ca rotate --stolen
ca trust 5d1f0c7be2a94410c3b86e7f90a2d614
certs create-ca --trust-domain dc1.example
certs create host/rack1-07
certs show
certs remove-ca 5d1f0c7b
sync-keys

version
completion bash
`
  .trim()
  .split(/\n+(?=\S)/);

/** Returns the last part of the help of a command such as "pool add". */
export function examplesHelp(path: string): string {
  const own = EXAMPLES.filter((example) => `${example} `.startsWith(`${path} `));
  return own.length === 0 ? "" : `\nExamples:\n${own.map((example) => `  ananta ${example}`).join("\n")}`;
}
