# Copies all packets of one backend to another backend of the tenant, until a time within the next 7 days. Write the
# time instead of END, or let the shell do it:
#   sed "s/END/$(date -u -d '1 day' +%FT%TZ)/" examples/mirror.yaml | npx ananta apply -f -
# There: tshark -i eth0 -f "udp port 4789 or ip[6:2] & 0x1fff != 0"
apiVersion: ananta/v1
kind: MirrorSession
metadata: { name: watch-web }
spec:
  dip: 10.1.1.1
  target: 10.1.3.2
  until: "END" # in UTC, as in "2026-05-01T12:00:00Z"
  vni: 7 # tells sessions with the same target apart
  packetBytes: 200 # only the headers
  packetsPerSecond: 10000
