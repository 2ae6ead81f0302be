# node.sh NODE COMMAND...: run the command with the node's directory, network, /tmp and variables.
# shellcheck shell=sh
set -eu
state=$REPORT/.state/$1
[ ! -e "$state.container" ] || exec sh "$REPORT/support/exec.sh" "$@"
cd "$REPORT/$1"
shift

[ ! -e "$state.network" ] || set -- nsenter --net="$state.network" "$@"

# Servers keep sockets and locks in /tmp. The machine's entries stay visible, since the program may be one of them.
if mkdir -m 1777 "$state.tmp" 2>/dev/null; then
    find /tmp/ -mindepth 1 -maxdepth 1 ! -type s -printf '.machine/%f\0' | xargs -0r ln -st "$state.tmp" || true
fi
mkdir -p "$state.tmp/.machine"
# shellcheck disable=SC2016 # the inner shell expands these
set -- unshare --mount sh -c 'mount -nR /tmp "$0/.machine" && mount -nR "$0" /tmp && exec "$@"' "$state.tmp" "$@"
exec python3 -I -S "$REPORT/support/variables.py" "$@"
