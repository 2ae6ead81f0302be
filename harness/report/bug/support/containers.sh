# The functions for nodes in containers. Whatever they create has the label reproduce=$REPORT_PROJECT, and a name that
# begins with that random word.
# shellcheck shell=sh disable=SC2154 # cluster.sh sets $node and $state

# finish COMMAND...: run a command that a signal does not interrupt, and that the clean-up waits for. Otherwise the
# engine might create something after the clean-up.
finish() {
    flock --shared "$REPORT/.state" setsid --wait timeout 300 "$@"
}

prepare_engine() {
    timeout 60 docker version >/dev/null || give_up "Docker is not installed, or its engine does not answer"
    REPORT_PROJECT=reproduce-$(python3 -c 'import secrets; print(secrets.token_hex(6))')
    export REPORT_PROJECT
    umask 022
}

clean_engine() {
    remove_labelled 'ps --all' 'rm --force --volumes'
    remove_labelled 'volume ls' 'volume rm'
    remove_labelled 'network ls' 'network rm'
    [ ! -e "$REPORT/.state/tools" ] || (cd "$REPORT" && change_owner "$(id -u):$(id -g)" .)
    remove_labelled 'image ls' 'image rm'
}

# shellcheck disable=SC2086 # the arguments are commands with options
remove_labelled() {
    labelled=$(finish docker $1 --quiet --filter "label=reproduce=$REPORT_PROJECT")
    [ -z "$labelled" ] || finish docker $2 $labelled >/dev/null
}

# find_image NAME: print the id of an image, or fail if the engine does not have it.
find_image() {
    finish docker image inspect --format '{{.Id}}' -- "$1" 2>/dev/null
}

# fetch_image NAME: the same, but pull an image that is missing. So no tag of the reader's moves.
fetch_image() {
    find_image "$1" >/dev/null || timeout --foreground 1800 docker pull -- "$1" >&2 || return
    find_image "$1"
}

# choose_image VARIABLE ID [SOURCE]: set the variable to the image that the test ran, which has this id and may be
# pulled from SOURCE. If the reader has set the variable, use that image instead, and let the verdict say so. ID is
# empty if the test did not record it.
choose_image() {
    other_build="set $1 to the name of the image that you want to try"
    if chosen=$(printenv "$1") && [ -n "$chosen" ]; then
        image=$(fetch_image "$chosen") || give_up "the image $chosen, which $1 names, is missing"
        if [ -z "$2" ]; then
            echo "$1 is $chosen ($image), which may not be the image of the test" >>.state/other-images
        elif [ "$image" != "$2" ]; then
            echo "$1 is $chosen ($image), and not the recorded image $2" >>.state/other-images
        fi
    elif [ -z "$2" ]; then
        give_up "the test has not recorded which image it ran; $other_build"
    elif ! image=$(find_recorded_image "$2" "${3:-}"); then
        give_up "the image $2, which the test ran, is missing; ask the sender for the output of" \
            "\`docker save $2\`, and pass that to \`docker load\`; or $other_build"
    fi
    export "$1=$image"
}

# find_recorded_image ID SOURCE: print the id under which this engine has the image, or fail.
find_recorded_image() {
    find_image "$1" >/dev/null && echo "$1" && return
    case $2 in
    '') return 1 ;;
    # A digest names the content too, whereas the id of that content depends on how an engine stores its images.
    *@sha256:*) fetch_image "$2" ;;
    *) [ "$(fetch_image "$2")" = "$1" ] && echo "$1" ;;
    esac
}

# ignore_engine_proxies: from now on, do without the proxies and logins in the reader's settings of Docker.
ignore_engine_proxies() {
    python3 support/engine_settings.py .state/docker
    export DOCKER_CONFIG="$REPORT/.state/docker"
}

# create_network SUBNET: create the nodes' network, which has no route to the outside.
create_network() {
    gateway=$(python3 support/subnet.py free "$1") || give_up "$1, which the nodes need, is in use on this machine"
    finish docker network create --internal --label "reproduce=$REPORT_PROJECT" --subnet "$1" --gateway "$gateway" \
        "$REPORT_PROJECT" >/dev/null || give_up "no network with the subnet $1 could be created"
    python3 support/subnet.py local "$1" ||
        give_up "the containers cannot be reached; use a Docker Engine on this machine that is not rootless"
    import_tools
}

# A node's image may have no program but the server. So two of this machine's, with their libraries, become an image.
import_tools() {
    for program in "$(command -v sleep)" "$(command -v chown)"; do
        echo "$program"
        ldd "$program" 2>/dev/null | grep -o '/[^ ]*' || true
    done | sort -u | cut -c 2- | tar -C / --dereference --hard-dereference -cf .state/tools.tar -T -
    finish docker import --change "LABEL reproduce=$REPORT_PROJECT" .state/tools.tar "$REPORT_PROJECT" >/dev/null
    touch .state/tools
}

# change_owner USER:GROUP PATH: hand over a path in the copy, with all below it.
change_owner() {
    if [ "$(id -u)" = 0 ]; then
        chown -Rh "$@"
    else
        finish docker run --rm --network none --volume "$REPORT:$REPORT" --workdir "$PWD" "$REPORT_PROJECT" \
            "$(command -v chown)" -Rh "$@"
    fi
}

# create_directory PATH: create a directory for data, to which any user of a container can write.
create_directory() {
    mkdir -p "$1"
    chmod 777 "$1"
}

# hold_address NODE ADDRESS DIRECTORY [OPTION...]: start an idle container with the node's network and directory. The
# node's own containers join it, so that its name resolves even while none of them runs.
hold_address() (
    name=$1 address=$2 directory=$3
    shift 3
    create_directory "$name"
    create_directory "$name/data"
    # The adapter's client knows the directory by its path on this machine.
    finish docker run --detach --name "${REPORT_PROJECT}_$name" --network "$REPORT_PROJECT" --ip "$address" \
        --hostname "$name" --network-alias "$name" --volume "$REPORT/$name:$directory" \
        --volume "$REPORT/$name:$REPORT/$name" "$@" "$REPORT_PROJECT" "$(command -v sleep)" 86400 >/dev/null
    touch ".state/$name.container"
)

# create_container NAME [OPTION...] IMAGE [ARGUMENT...]: create a container of the node. Its first has the node's name.
create_container() {
    name=$1
    shift
    finish docker create --name "$REPORT_PROJECT-$name" --label "reproduce=$REPORT_PROJECT" \
        --network "container:${REPORT_PROJECT}_$node" --volumes-from "${REPORT_PROJECT}_$node" "$@" >/dev/null
}

# run_container [OPTION...] IMAGE [ARGUMENT...]: run a set-up command of the node, and wait for it.
run_container() {
    create_container "$node.setup" "$@"
    docker start --attach "$REPORT_PROJECT-$node.setup"
    finish docker rm --volumes "$REPORT_PROJECT-$node.setup" >/dev/null
}

start_container() {
    finish docker start "$REPORT_PROJECT-$1" >/dev/null
    watch_container "$1"
}

# watch_container NAME: copy the output of a container to the node's log, and note its status if it exits.
watch_container() {
    {
        docker logs --follow "$REPORT_PROJECT-$1" || echo 1 >>"$state.prepared"
        docker wait "$REPORT_PROJECT-$1" >>"$state.exits"
    } &
}

# restore_volume DIRECTORY ARCHIVE [PROGRAM...]: as `restore`, for a directory in the node's data. The directory itself
# stays, since a container may have mounted it. A file stays executable only if it is as the image or set-up made it.
restore_volume() {
    volume=data/$1
    volume=${volume%/.}
    archive=$2
    shift 2
    owner=$(find_owner "$volume")
    change_owner "$(id -u):$(id -g)" "$volume"
    fresh=$(mktemp -d "$state.XXXXXX")
    find "$volume" -mindepth 1 -maxdepth 1 -exec mv -t "$fresh" {} +
    unpack "$archive" "$volume"
    restored=$PWD/$volume
    (
        cd "$fresh" || exit
        find . -type f -perm /111 -exec cmp -s {} "$restored/{}" ';' -exec chmod --reference={} "$restored/{}" ';'
        [ $# = 0 ] || cp -a --parents --remove-destination -t "$restored" -- "$@"
    )
    change_owner "$owner" "$volume"
}

# find_owner DIRECTORY: print who should own the saved data, since an archive does not say. That is the container's
# user. But a node that starts as root may switch to another user, to whom its image or set-up has then given files.
find_owner() {
    user=$(finish docker inspect --format '{{.Config.User}}' "$REPORT_PROJECT-$node")
    user=${user%:*}
    case $user in
    '' | 0 | root)
        find "$1" ! -uid 0 -printf '%U:%G\n' 2>/dev/null | sort -u >"$state.owners"
        grep -m 1 -v "^$(id -u):" "$state.owners" || grep -m 1 . "$state.owners" || echo 0:0
        ;;
    *[!0-9]*)
        finish docker cp --follow-link "$REPORT_PROJECT-$node:/etc/passwd" - | tar -xO | grep -m 1 "^$user:" |
            cut -d : -f 3,4
        ;;
    *) echo "$user" ;;
    esac
}
