# The functions for nodes that are services of a Compose project. They build on containers.sh.
# shellcheck shell=sh disable=SC2154 # cluster.sh sets $node

require_file() {
    [ -e "$1" ] || give_up "$1 is missing; README.md says how to supply it"
    # A container could change the original through a link.
    case $(realpath "$1") in
    "$REPORT"/*) ;;
    *) give_up "$1 is a link; supply a copy" ;;
    esac
}

# load_project FILE SECONDS: create the containers of all services. Each wait for a service will have that time limit.
load_project() {
    service_limit_s=$2
    compose_program='docker compose'
    finish docker compose version >/dev/null 2>&1 || compose_program=docker-compose
    # shellcheck disable=SC2086 # it may be two words
    case $(finish $compose_program version --short 2>/dev/null) in
    '' | 1.*) give_up "Docker Compose 2 or later is not installed" ;;
    esac
    # The file has all values as the services get them, so Compose must expand only the marks.
    # shellcheck disable=SC2016
    LC_ALL=C sed -E 's/\$/$$/g; s/@(REPORT|REPORT_PROJECT|REPRODUCE_IMAGE_[0-9]+)@/${\1}/g' "$1" >.state/compose.json
    compose up --no-start
}

compose() {
    # shellcheck disable=SC2086 # it may be two words
    output=$(finish $compose_program --project-name "$REPORT_PROJECT" --file "$REPORT/.state/compose.json" "$@" 2>&1) ||
        give_up "compose $1 failed: $(printf '%s\n' "$output" | tail -n 3)"
}

start_service() {
    compose up --detach --no-deps --no-recreate "$1"
}

# run_service COMMAND...: run a set-up command in a new container of the node's service, and wait for it.
run_service() {
    setup=$REPORT_PROJECT-$node.setup
    compose run --detach --no-deps -T --name "$setup" --entrypoint '' "$node" "$@"
    docker logs --follow "$setup"
    [ "$(docker wait "$setup")" = 0 ]
    finish docker rm --volumes "$setup" >/dev/null
}

# await_service NAME CONDITION: wait until a service meets a condition of `depends_on`. Fail if it does not.
await_service() {
    deadline_s=$(($(date +%s) + service_limit_s))
    format='{{.State.Status}} {{.State.ExitCode}} {{with index .State "Health"}}{{.Status}}{{end}}'
    while [ "$(date +%s)" -le $deadline_s ]; do
        case "$2 $(finish docker inspect --format "$format" "$REPORT_PROJECT-$1")" in
        *' created '*) ;;
        service_started* | 'service_healthy running 0 healthy' | 'service_completed_successfully exited 0 '*) return ;;
        *' exited '*) break ;;
        esac
        sleep 0.3
    done
    return 1
}

# require_service NAME CONDITION: the same, for a service without which the nodes cannot start.
require_service() {
    await_service "$@" && return
    finish docker logs --tail 10 "$REPORT_PROJECT-$1"
    give_up "$1 does not meet the condition $2"
}

# watch_helper NAME NODE: if a service that the nodes use fails, count that as a failure of this node's set-up.
watch_helper() {
    {
        await_service "$1" service_started || exit
        [ "$(docker wait "$REPORT_PROJECT-$1")" != 0 ] || exit
        finish docker inspect --format '{{.State.Status}}' "$REPORT_PROJECT-$1" | grep -q exited || exit
        echo "The service $1 has failed: $(finish docker logs --tail 1 "$REPORT_PROJECT-$1" 2>&1)"
        echo 1 >>".state/$2.prepared"
    } &
}
