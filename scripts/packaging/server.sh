#!/bin/sh
# The steps that install, upgrade and remove Ananta on a server. `npm run package` puts them in front of each script of
# the Debian package, and of the archive's install.sh. Those set ROOT, the folder of the installed copies.
#
# Processes load some files late, so the files of a running process must stay as they are (decision 106). Each
# installation therefore makes a copy of its own, ROOT/copy.XXXXXX, and the commands lead to it through ROOT/current.
set -e

# In the order of a restart.
SERVICES="ananta-manager ananta-agent ananta-mux"

has_systemd() { [ -d /run/systemd/system ]; }

# For the Debian package: shells and units look into /usr/local/bin first.
has_other_installation() { [ -e /usr/local/bin/ananta ]; }

# True if `ananta init` or `ananta join` has finished here.
is_set_up() { grep -qs '"stage": *"installed"' /etc/ananta/setup.json; }

# Debian's way for an administrator to forbid that packages start services.
may_restart() { [ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d ananta restart; }

# activate FOLDER [OPTION OF cp]: makes a copy of FOLDER the current one, in one step.
activate() {
  mkdir -p "$ROOT"
  copy=$(mktemp -d "$ROOT/copy.XXXXXX")
  cp -RP --preserve=mode,timestamps ${2:+"$2"} "$1/." "$copy"
  chmod -R u=rwX,go=rX "$copy" # the archive may have been unpacked with another umask
  if ! "$copy/bin/ananta" --version >/dev/null; then
    rm -rf "$copy"
    echo "ananta: this package does not run on this server; the processes were not touched" >&2
    return 1
  fi
  sync -f "$copy"
  ln -sfn "${copy##*/}" "$ROOT/next"
  mv -T "$ROOT/next" "$ROOT/current"
}

# Removes the copies that are neither current nor used by a process.
remove_unused_copies() {
  used=$(readlink -e "$ROOT/current/node" /proc/[0-9]*/exe 2>/dev/null || true)
  for copy in "$(readlink -m "$ROOT")"/copy.*; do
    case "$used" in *"$copy/node"*) ;; *) rm -rf "$copy" ;; esac
  done
}

# A server that does not come back fails the installation, so that an upgrade of all servers stops there.
restart_processes() {
  has_systemd || return 0
  if ! may_restart; then
    echo "ananta: policy-rc.d forbids a restart; running processes keep the former version"
  elif is_set_up; then
    "$ROOT/current/bin/ananta" restart
  else
    for service in $SERVICES; do
      if systemctl --quiet is-active "$service"; then systemctl restart "$service"; fi
    done
  fi
}

# Ends the processes, and removes what they have made in the server's network. Settings, keys and data stay.
stop_processes() {
  [ -e "$ROOT/current" ] || return 0
  for unit in ananta-backup.timer ananta-mux.service ananta-agent.service ananta-manager.service; do
    if has_systemd && [ -e "/etc/systemd/system/$unit" ]; then systemctl disable --now "$unit"; fi
  done
  for role in mux agent; do
    if [ -e "/etc/ananta/$role.json" ]; then "$ROOT/current/bin/ananta-$role" --remove; fi
  done
}

remove_copies() { rm -rf "$ROOT/current" "$ROOT/next" "$ROOT"/copy.*; }

# The user `ananta` stays, because files elsewhere may belong to it.
remove_data() {
  rm -rf /etc/ananta /var/lib/ananta /etc/sysusers.d/ananta.conf
  rm -f /var/lib/systemd/timers/stamp-ananta-backup.timer
  for unit in $SERVICES ananta-backup; do
    rm -f "/etc/systemd/system/$unit.service" "/etc/systemd/system/$unit.timer"
  done
  if has_systemd; then systemctl daemon-reload; fi
}
