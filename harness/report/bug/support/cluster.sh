# The functions that reproduce.sh is written in.
# shellcheck shell=sh

export PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"

give_up() {
    echo "Inconclusive: $*"
    exit 2
}

# enter_copy [isolated|containers]: run the rest of the script in a temporary copy of this directory, called $REPORT.
# Afterwards, stop all that it has started, and remove the copy unless $KEEP_COPY is set.
#
# The script gets private namespaces if the machine allows that. `isolated` insists on them, and `containers` goes
# without, since they would not reach the processes of a container.
enter_copy() {
    if [ "${REPORT:-}" = "$PWD" ] && [ -d .state ]; then
        [ -z "$REPORT_ISOLATION" ] || ip link set lo up
        return
    fi
    mode=${1:-}
    for program in python3 tar setsid; do
        command -v $program >/dev/null || give_up "$program is not installed"
    done
    REPORT_ISOLATION=
    if [ "$mode" = containers ]; then
        prepare_engine
    else
        REPORT_ISOLATION=$(find_isolation)
    fi
    if [ "$mode" = isolated ] && [ -z "$REPORT_ISOLATION" ]; then
        give_up "no private network could be created; install iproute2 and util-linux, and run this as root"
    fi

    # Unlike /tmp, /var/tmp is usually on a disk, with extended attributes and direct I/O.
    REPORT=$(realpath "$(mktemp -d "${TMPDIR:-/var/tmp}/reproduce.XXXXXX")") || give_up "set TMPDIR to a directory"
    export REPORT REPORT_ISOLATION
    group=
    trap leave_copy EXIT
    # A signal may come just as the trap above begins, and `exit` would not run that again.
    trap 'leave_copy; exit 2' HUP INT QUIT PIPE TERM
    cp -R . "$REPORT" || give_up "the files could not be copied to $REPORT"
    chmod -R u+w,a+rX "$REPORT" # a node may switch to another user
    [ "$mode" != containers ] || chmod 700 "$REPORT" # the engine mounts what is inside
    mkdir "$REPORT/.state"

    # shellcheck disable=SC2086 # it is a command with options
    (cd "$REPORT" && exec setsid $REPORT_ISOLATION sh reproduce.sh) &
    group=$!
    wait $group || true
    # Any failing command can end the script with the status 1, so the verdict comes in a file.
    exit "$(cat "$REPORT/.state/verdict" 2>/dev/null || echo 2)"
}

find_isolation() {
    for user in '' '--user --map-root-user'; do
        isolation="unshare $user --net --ipc --pid --kill-child --mount-proc"
        if $isolation ip link set lo up 2>/dev/null; then
            echo "$isolation"
            return
        fi
    done
}

leave_copy() {
    set +e
    trap '' HUP INT QUIT PIPE TERM EXIT
    [ -z "$group" ] || { kill -s KILL -- "-$group" && wait "$group"; } 2>/dev/null
    [ "$mode" != containers ] || clean_engine
    if [ -n "${KEEP_COPY:-}" ]; then
        echo "The nodes' data and logs are in $REPORT." >&2
    else
        chmod -R u+rwX "$REPORT" 2>/dev/null
        rm -rf "$REPORT"
    fi
}

# connect CLIENT_ADDRESS NODE=ADDRESS...: give each node a network namespace with its address, and join them all.
connect() {
    ip link add nodes up type bridge
    ip address add "$1/32" dev nodes
    ip route add default dev nodes
    shift
    while [ $# -gt 0 ]; do
        network=$REPORT/.state/${1%=*}.network
        touch "$network"
        unshare --net="$network" ip link set lo up
        ip link add "node$#" up master nodes type veth peer name eth0 netns "$network"
        nsenter --net="$network" ip address add "${1#*=}/32" dev eth0
        nsenter --net="$network" ip link set eth0 up
        nsenter --net="$network" ip route add default dev eth0
        shift
    done
}

# stand_in_for DIRECTORY: let the nodes find the copy where they had their data in the test, and not what is there now.
stand_in_for() {
    [ -d "$1" ] || return 0
    [ -n "$REPORT_ISOLATION" ] || give_up "the nodes might change $1; rename it, or run this as root"
    mount -n --bind "$REPORT" "$1"
}

# require_free ADDRESS PORT: make sure that the questions will not go to another server on this machine.
require_free() {
    if python3 -c 'import socket, sys; socket.create_connection(sys.argv[1:], 1)' "$1" "$2" 2>/dev/null; then
        give_up "another program listens on $1:$2; stop it"
    fi
}

# select_node NAME: make the functions below apply to this node, until the end of the subshell.
select_node() {
    node=$1
    state=$REPORT/.state/$node
    mkdir -p "$REPORT/$node/data"
    cd "$REPORT/$node" || exit
    exec >>node.log 2>&1
    trap 'echo $? >>"$state.prepared"' EXIT
}

# run COMMAND...: run a command on the node, and wait for it.
run() {
    sh "$REPORT/support/node.sh" "$node" "$@"
}

# restore ARCHIVE [PROGRAM...]: replace the node's data with the saved one, except for these programs in it.
restore() {
    mv data "$state.fresh"
    unpack "$1" data
    shift
    for program; do
        rm -rf "data/$program"
        (cd "$state.fresh" && cp -a --parents -- "$program" "$REPORT/$node/data")
    done
    chown -Rh --reference="$state.fresh" data
}

# unpack ARCHIVE DIRECTORY: unpack this directory of the saved data, in which no file may be executable.
unpack() {
    tar --xattrs --xattrs-include='user.*' --no-same-owner --same-permissions -xzf "$1" "$2"
    find "$2" -type f -perm /111 -exec chmod a-x {} +
}

# start COMMAND...: start a process of the node, and note its status if it exits.
start() {
    {
        set +e
        run "$@"
        echo $? >>"$state.exits"
    } &
}

# ask_with KEY|any COMMAND...: name the command with which check.py asks the node about a key.
ask_with() {
    key=$1
    shift
    printf '%s\0' "$@" >"$state.$key.command"
}
