# exec.sh [--or-here] NAME COMMAND...: run a command in the container of a node or a service, with the variables of a
# client. With the option, it runs on this machine if the image lacks its program, but only if it names the node's
# address: at `localhost`, it could reach a server of the reader's.
# shellcheck shell=sh
if [ "$1" = --or-here ]; then
    shift
    output=$(sh "$0" "$@")
    status=$?
    shift
    case "$status $*" in
    12[67]' '*"$SPLITBRAIN_ADDRESS"* | 12[67]' '*SPLITBRAIN_ADDRESS*)
        echo "The image has no $1, so the program of this machine asks the nodes." >"$REPORT/.state/note"
        exec "$@"
        ;;
    12[67]' '*) printf '%s\n' "$output" >&2 ;;
    esac
    printf '%s\n' "$output"
    exit $status
fi

container=$REPORT_PROJECT-$1
shift
exec docker exec --interactive --env SPLITBRAIN_NODE --env SPLITBRAIN_ADDRESS --env SPLITBRAIN_PORT \
    --env SPLITBRAIN_NODES --env SPLITBRAIN_PORTS --env SPLITBRAIN_TIMEOUT_MS "$container" "$@"
