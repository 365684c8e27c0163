#!/bin/bash
# One node: containerd, kubelet and kube-proxy, fenced off from the machine. It has its own cgroups, mounts and
# processes, keeps most files in memory, and cannot write any setting of the kernel except those of its network.
#
#   node.sh run FOLDER CGROUP      inside the node's network namespace; FOLDER has its settings and gets its logs
#   node.sh remove FOLDER CGROUP   removes its cgroups after its processes have ended
set -euo pipefail
verb=$1 folder=$2 cgroup=$3
name=$(basename "$folder")

# All mounts below are made in a private copy of the caller's, from which nothing reaches the machine.
case $verb in
  run | remove) exec unshare --mount --propagation private bash "$0" "$verb-privately" "$folder" "$cgroup" ;;
esac

# One line for each hierarchy: its mount options ("-" for cgroup v2), and the cgroup below which the node's are made.
# In v2 a cgroup with processes cannot pass controllers on, so the node's are below the root.
hierarchies() {
  if grep -q :memory: /proc/self/cgroup; then awk -F: '$2 != "" { print $2, $3 }' /proc/self/cgroup; else echo "- /"; fi
}
place_of() { if [ "$1" = - ]; then echo /sys/fs/cgroup; else echo "/sys/fs/cgroup/${1#name=}"; fi; }
mount_hierarchies() {
  mount -t tmpfs none /sys/fs/cgroup
  while read -r options _; do
    mkdir -p "$(place_of "$options")"
    if [ "$options" = - ]; then
      # The options of cgroup v2 are the whole machine's, and a mount with other ones would change them.
      present=$(grep -m 1 ' cgroup2 ' /proc/1/mounts | cut -d ' ' -f 4)
      mount -t cgroup2 -o "$present" none /sys/fs/cgroup
    else
      mount -t cgroup -o "${options/#name=/none,name=}" cgroup "$(place_of "$options")"
    fi
  done <"$folder/cgroups"
}

if [ "$verb" = remove-privately ]; then
  [ -e "$folder/cgroups" ] || exit 0
  mount_hierarchies
  while read -r options path; do
    own=$(place_of "$options")$path/$cgroup
    [ ! -d "$own" ] || find "$own" -depth -type d -delete
  done <"$folder/cgroups"
  exec rm "$folder/cgroups"
fi

if [ "$verb" = run-privately ]; then
  # Moves into new cgroups, which then become the root of all that the node sees.
  hierarchies >"$folder/cgroups"
  mount_hierarchies
  while read -r options path; do
    parent=$(place_of "$options")$path
    mkdir -p "$parent/$cgroup"
    [ "$options" != cpuset ] || for file in cpuset.{cpus,mems}; do cat "$parent/$file" >"$parent/$cgroup/$file"; done
    echo $$ >"$parent/$cgroup/cgroup.procs"
  done <"$folder/cgroups"
  # The node must find no other mount of cgroups. Those below a /sys that is covered by another one have no path, so
  # each /sys goes as a whole.
  while mountpoint -q /sys; do umount --lazy /sys; done
  mount -t sysfs sysfs /sys
  exec unshare --cgroup bash "$0" enter "$folder" "$cgroup"
fi

if [ "$verb" = enter ]; then
  mount_hierarchies
  if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    # The kubelet passes controllers on from the root, which must therefore have no processes.
    mkdir -p /sys/fs/cgroup/init
    echo $$ >/sys/fs/cgroup/init/cgroup.procs
  fi
  exec unshare --pid --ipc --uts --mount --mount-proc --fork --kill-child bash "$0" boot "$folder" "$cgroup"
fi

[ $$ = 1 ] # all that follows is only for the node's own namespaces
hostname "$name"
for place in /run /var/lib /var/log; do mount -t tmpfs -o size=4g none $place; done
mount --bind /dev/null /dev/kmsg
mount -o remount,bind,ro /sys
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
# The kubelet insists on these values. It reads them from plain files, and the kernel keeps its own.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=$(mktemp -p /run)
  echo "${setting#*=}" >"$file"
  mount --bind "$file" "/proc/sys/${setting%=*}"
done
# These folders outlive a reboot.
for kept in kubelet ananta-kubernetes volumes; do
  mkdir -p "$folder/disk/$kept" /var/lib/$kept
  mount --bind "$folder/disk/$kept" /var/lib/$kept
done
mount --make-rshared /
# Volumes of the Managers.
mkdir -m 777 -p /var/lib/volumes/{0,1,2}

declare -A pids
start() {
  "$@" >"$folder/$1.log" 2>&1 &
  pids[$1]=$!
}
# When a program has ended, so does the node, and its own log has the program's last lines.
supervise() {
  for program in "${!pids[@]}"; do
    ! kill -0 "${pids[$program]}" 2>/dev/null || continue
    wait "${pids[$program]}" && code=0 || code=$?
    tail -n 10 "$folder/$program.log"
    echo "$program has ended with exit code $code"
    exit 1
  done
}
trap 'exit 1' TERM

# Under emulation the hashes of an import take minutes, so a guest gets the store of another node instead of images.
if [ -e "$folder/../store.tar" ]; then tar -xf "$folder/../store.tar" -C /var/lib; fi
shopt -s nullglob
start containerd --config "$folder/containerd.toml"
until ctr version >/dev/null 2>&1; do supervise && sleep 0.2; done
for image in "$folder"/../images/*.tar; do ctr --namespace k8s.io images import "$image"; done
start kubelet --config "$folder/kubelet.json" --kubeconfig "$folder/../kubeconfig" \
  --node-ip "$(cat "$folder/addresses")"
start kube-proxy --config "$folder/kube-proxy.json"
while sleep 2; do supervise; done
