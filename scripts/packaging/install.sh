ROOT=/opt/ananta
SOURCE=$(dirname "$(readlink -f "$0")")

# Each line has a link below /usr/local, and its target in the current copy.
LINKS="bin/ananta bin/ananta
bin/ananta-manager bin/ananta-manager
bin/ananta-mux bin/ananta-mux
bin/ananta-agent bin/ananta-agent
bin/ananta-kubernetes bin/ananta-kubernetes
share/man/man1/ananta.1 man/man1/ananta.1
share/man/man8/ananta-manager.8 man/man8/ananta-manager.8
share/man/man8/ananta-mux.8 man/man8/ananta-mux.8
share/man/man8/ananta-agent.8 man/man8/ananta-agent.8
share/man/man8/ananta-kubernetes.8 man/man8/ananta-kubernetes.8
share/bash-completion/completions/ananta completion/bash
share/zsh/site-functions/_ananta completion/zsh
share/fish/vendor_completions.d/ananta.fish completion/fish"

refuse() {
  echo "ananta: $2" >&2
  exit "$1"
}

# The archive may have been unpacked with another umask.
copy_files() { cp -RP --preserve=mode,timestamps "$1/." "$2" && chmod -R u=rwX,go=rX "$2"; }

add_links() {
  echo "$LINKS" | while read -r link target; do
    mkdir -p "/usr/local/${link%/*}"
    ln -sfn "$ROOT/current/$target" "/usr/local/$link"
  done
}

remove_programs() {
  trap abort_removal EXIT
  stop_processes
  trap - EXIT
  echo "$LINKS" | while read -r link target; do
    if [ "$(readlink "/usr/local/$link")" = "$ROOT/current/$target" ]; then rm "/usr/local/$link"; fi
  done
  remove_copies
  rmdir "$ROOT" 2>/dev/null || true
}

case "$*" in "" | --remove | --purge) ;; *) refuse 2 "usage: install.sh [--remove | --purge]" ;; esac
[ "$(id -u)" -eq 0 ] || refuse 1 "install.sh needs root; run it with sudo"
[ ! -e /usr/lib/ananta/package ] || refuse 1 "the Debian package is installed here; use dpkg or apt"
umask 022

case "$*" in
  "")
    activate "$SOURCE" copy_files
    add_links
    restart_processes
    remove_unused_copies
    echo "$("$ROOT/current/bin/ananta" --version) is installed in $ROOT"
    ;;
  --remove) remove_programs ;;
  --purge)
    remove_programs
    remove_data
    ;;
esac
