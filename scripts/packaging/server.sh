#!/bin/sh
# The steps that install, upgrade and remove Ananta on a server. `npm run package` puts them in front of each script of
# the Debian package, and of the archive's install.sh. Those set ROOT, the folder of the installed copies.
#
# Processes load some files late, so the files of a running process must stay as they are (decision 106). Each
# installation therefore makes a copy of its own, ROOT/copy.XXXXXX, and the commands lead to it through ROOT/current.
set -e

# In the order of a restart.
SERVICES="ananta-manager.service ananta-agent.service ananta-mux.service"
KEY_UNITS="ananta-keys.path ananta-keys.service"
# Says which units a removal has disabled and stopped.
UNDO=/var/lib/ananta/removed-units

has_systemd() { [ -d /run/systemd/system ]; }

# For the Debian package: shells and units look into /usr/local/bin first.
has_other_installation() { [ -e /usr/local/bin/ananta ]; }

# True if `ananta init` or `ananta join` has finished here.
is_set_up() { grep -qs '"stage": *"installed"' /etc/ananta/setup.json; }

# may ACTION UNIT...: Debian's way for an administrator to forbid that packages start or stop services. A policy may
# name the package or a unit. 104 allows, as with deb-systemd-invoke.
may() {
  [ -x /usr/sbin/policy-rc.d ] || return 0
  action=$1
  shift
  for name in ananta "$@"; do
    /usr/sbin/policy-rc.d "$name" "$action" || [ $? -eq 104 ] || return 1
  done
}

is_masked() { case "$(systemctl is-enabled "$1" 2>/dev/null)" in masked*) ;; *) return 1 ;; esac; }

# True also for a unit that an earlier upgrade has left failing, so that a repetition does not go on without it.
should_run() {
  case "$(systemctl is-active "$1")" in
    active | activating) ;;
    failed) systemctl --quiet is-enabled "$1" ;;
    *) return 1 ;;
  esac
}

has_unit() { has_systemd && [ -e "/etc/systemd/system/$1" ]; }

# activate FOLDER COMMAND: makes a copy of FOLDER the current one, in one step. `COMMAND FOLDER COPY` fills the copy.
activate() {
  mkdir -p "$ROOT"
  # Failed upgrades leave copies. FOLDER is one of them if its install.sh is run to go back.
  case "$1" in "$(readlink -m "$ROOT")"/copy.*) ;; *) remove_unused_copies ;; esac
  copy=$(mktemp -d "$ROOT/copy.XXXXXX")
  if ! "$2" "$1" "$copy"; then
    rm -rf "$copy" # it may have filled the disk
    return 1
  fi
  if ! "$copy/bin/ananta" --version >/dev/null; then
    rm -rf "$copy"
    echo "ananta: this package does not run on this server; the processes were not touched" >&2
    return 1
  fi
  # The removal of release 0.3.0 disabled all units, and noted none.
  if [ ! -e "$ROOT/current" ] && [ ! -e "$UNDO" ] && is_set_up; then
    for unit in $SERVICES ananta-backup.timer; do note_undo "enable $unit"; done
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
  undo_stop enable
  rm -f "$UNDO"
  if ! may restart $SERVICES; then
    echo "ananta: policy-rc.d forbids a restart; running processes keep the former version"
  elif is_set_up; then
    "$ROOT/current/bin/ananta" restart
  else
    for unit in $SERVICES; do
      if should_run "$unit" && ! is_masked "$unit"; then systemctl restart "$unit"; fi
    done
  fi
}

# Ends the processes, and removes what they have made in the server's network. Settings, keys and data stay.
stop_processes() {
  [ -e "$ROOT/current" ] || return 0
  left=
  for unit in $KEY_UNITS ananta-backup.timer ananta-mux.service ananta-agent.service ananta-manager.service; do
    has_unit "$unit" || continue
    note_undo "seen $unit"
    if systemctl --quiet is-enabled "$unit"; then
      note_undo "enable $unit"
      systemctl disable "$unit"
    fi
    if may stop "$unit"; then
      if systemctl --quiet is-active "$unit"; then note_undo "start $unit"; fi
      systemctl stop "$unit"
    elif systemctl --quiet is-active "$unit"; then
      echo "ananta: policy-rc.d forbids to stop $unit; it runs until the next boot"
      left="$left $unit"
    fi
  done
  for role in mux agent; do
    case "$left" in *"ananta-$role"*) continue ;; esac
    if [ -e "/etc/ananta/$role.json" ]; then "$ROOT/current/bin/ananta-$role" --remove; fi
  done
}

note_undo() {
  mkdir -p "${UNDO%/*}"
  echo "$1" >>"$UNDO"
}

# undo_stop enable|start: for each unit that was so before the removal. A failure does not keep the others down.
undo_stop() {
  for unit in $SERVICES $KEY_UNITS ananta-backup.timer; do
    if ! has_unit "$unit" || ! grep -qsx "$1 $unit" "$UNDO" || is_masked "$unit"; then continue; fi
    if [ "$1" = enable ] || may start "$unit"; then systemctl "$1" "$unit" || true; fi
  done
}

# The programs stay after a removal that has failed, so the units run again.
abort_removal() {
  undo_stop enable
  undo_stop start
  rm -f "$UNDO"
}

# Processes that were not allowed to stop keep their files.
remove_copies() {
  rm -f "$ROOT/current" "$ROOT/next"
  remove_unused_copies
}

# The users stay, because files elsewhere may belong to them.
remove_data() {
  rm -rf /etc/ananta /var/lib/ananta /etc/sysusers.d/ananta.conf
  rm -f /var/lib/systemd/timers/stamp-ananta-backup.timer
  for unit in $SERVICES $KEY_UNITS ananta-backup.service ananta-backup.timer; do
    # A link is the administrator's mask.
    [ -L "/etc/systemd/system/$unit" ] || rm -f "/etc/systemd/system/$unit"
  done
  if has_systemd; then systemctl daemon-reload; fi
}
