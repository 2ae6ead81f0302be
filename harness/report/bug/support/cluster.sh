# The functions that reproduce.sh is written in.
# shellcheck shell=sh

export PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"

# This is `ip link set lo up`, so that a lone node gets a private network even without iproute2.
ENABLE_LOOPBACK='import fcntl, socket, struct
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
fcntl.ioctl(socket.socket(), SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))'

give_up() {
    echo "Inconclusive: $*"
    exit 2
}

# ignore_proxies [NAME...]: unset the reader's proxy variables, except for these, whose values the report asks for.
ignore_proxies() {
    for variable in $(env | LC_ALL=C sed -n 's/^\([A-Za-z_][A-Za-z0-9_]*_[Pp][Rr][Oo][Xx][Yy]\)=.*/\1/p'); do
        case " $* " in
        *" $variable "*) ;;
        *) unset "$variable" ;;
        esac
    done
}

# pass_variables PATTERN...: let nodes that are processes inherit only the variables with such names, and the variables
# that the reader lists in $SPLITBRAIN_PASS_ENV. Any other variable might send a server to the reader's own data.
pass_variables() {
    REPORT_VARIABLES="$* $(printf %s "${SPLITBRAIN_PASS_ENV:-}" | tr , ' ')"
    export REPORT_VARIABLES
}

# enter_copy [bridged|containers]: run the rest of the script in a temporary copy of this directory, called $REPORT.
# Afterwards, stop all that it has started, and remove the copy unless $KEEP_COPY is set.
#
# The script gets private namespaces, and does not run without them. `bridged` is for a script that calls `connect`.
# With `containers`, the engine isolates the nodes instead.
enter_copy() {
    if [ "${REPORT_ENTERED:-}" = "$PWD" ]; then
        [ "${1:-}" != containers ] || return 0
        python3 -c "$ENABLE_LOOPBACK"
        # The test's processes had low IDs too. A server refuses to start if the ID in its old lock file is in use.
        [ $$ != 1 ] || { echo 30000 >/proc/sys/kernel/ns_last_pid; } 2>/dev/null || true
        return
    fi
    mode=${1:-}
    for program in python3 tar setsid flock; do
        command -v $program >/dev/null || give_up "$program is not installed"
    done
    if [ "$mode" = containers ]; then
        prepare_engine
        isolation=
        echo "Network: private, in Docker"
    elif isolation=$(find_isolation); then
        echo "Network: private"
    else
        needs='unshare'
        [ "$mode" != bridged ] || needs='unshare and iproute2'
        give_up "the servers run only in private namespaces, and none could be created;" \
            "install $needs, and allow unprivileged user namespaces or run this as root"
    fi

    # Unlike /tmp, /var/tmp is usually on a disk, with extended attributes and direct I/O.
    REPORT=$(realpath "$(mktemp -d "${TMPDIR:-/var/tmp}/reproduce.XXXXXX")") || give_up "set TMPDIR to a directory"
    export REPORT
    supervisor=
    trap leave_copy EXIT
    # A signal may come just as the trap above begins, and `exit` would not run that again.
    trap 'leave_copy; exit 2' HUP INT QUIT PIPE TERM
    cp -R . "$REPORT" || give_up "the files could not be copied to $REPORT"
    chmod -R u+w,a+rX "$REPORT" # a node may switch to another user
    [ "$mode" != containers ] || chmod 700 "$REPORT" # the engine mounts what is inside
    mkdir "$REPORT/.state"

    # shellcheck disable=SC2086 # it is a command with options
    (cd "$REPORT" && export REPORT_ENTERED="$REPORT" &&
        exec setsid python3 -m support.supervisor $isolation sh reproduce.sh) &
    supervisor=$!
    wait $supervisor || true
    supervisor=
    # Any failing command can end the script with the status 1, so the verdict comes in a file.
    exit "$(cat "$REPORT/.state/verdict" 2>/dev/null || echo 2)"
}

# find_isolation: print the command that creates private namespaces in which the nodes' network works, or else fail.
find_isolation() {
    # A container may forbid a new /proc.
    for mounts in --mount-proc --mount; do
        for user in '' '--user --map-root-user'; do
            isolation="unshare $user --net --ipc --pid --kill-child $mounts"
            if [ "$mode" = bridged ]; then
                $isolation sh -c 'ip link add nodes type bridge && ip link add type veth' 2>/dev/null || continue
            else
                $isolation python3 -c "$ENABLE_LOOPBACK" 2>/dev/null || continue
            fi
            echo "$isolation"
            return
        done
    done
    return 1
}

leave_copy() {
    set +e
    trap '' HUP INT QUIT PIPE TERM EXIT
    [ -z "$supervisor" ] || { kill -s TERM "$supervisor" && wait "$supervisor"; } 2>/dev/null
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
    mount -n --bind "$REPORT" "$1"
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
    warnings=$(LC_ALL=C tar --xattrs --xattrs-include='user.*' --no-same-owner --same-permissions -xzf "$1" "$2" 2>&1) ||
        give_up "$warnings"
    case $warnings in
    *'extended attribute'*) give_up "the data has extended attributes; set TMPDIR to a file system that keeps them" ;;
    esac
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
