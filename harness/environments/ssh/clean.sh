#!/bin/sh
# Remove everything that one run left on this machine, and print one line for each removal. Run as root:
#
#   sh -s DIRECTORY PREFIX <clean.sh
#
# DIRECTORY is the run's own, and PREFIX the beginning of its iptables chains. The script needs none of the uploaded
# files, works whatever is missing, and touches nothing else. A second call removes nothing.
set -eu
PATH=$PATH:/usr/sbin:/sbin
directory=$1 prefix=$2

# Both waits end as soon as they can. On a busy machine, a killed process or the holder of the lock may run late.
lock_wait_s=100
max_kill_attempts=300

case $directory in
/*/splitbrain-????????) ;;
*)
    echo "$directory is not a run directory of splitbrain" >&2
    exit 64
    ;;
esac
case $prefix in
SB-????????-) ;;
*)
    echo "$prefix is not a chain prefix of splitbrain" >&2
    exit 64
    ;;
esac

# A name proves nothing. The run has marked its directory with the name and the inode number, which a copy does not keep.
mark=.splitbrain-owner
is_marked() {
    [ ! -L "$directory" ] && [ -f "$directory/$mark" ] || return 1
    [ "$(cat "$directory/$mark")" = "$(cd "$directory" && echo "${directory##*/}" $(ls -di .))" ]
}

# Print field N of /proc/PID/stat, counted after the command's name, which may contain anything; the state is field 1.
stat() {
    sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d ' ' -f "$2"
}

# Print the living descendants of a process.
descendants() {
    cat /proc/[0-9]*/stat 2>/dev/null | sed 's/(.*)/-/' | awk -v root="$1" '
        $3 != "Z" { parent[$1] = $4 }
        END {
            found[root]
            do {
                more = 0
                for (pid in parent) if (!(pid in found) && parent[pid] in found) { found[pid]; print pid; more = 1 }
            } while (more)
        }
    '
}

# Print the run's processes. They inherit the variable, but some overwrite it, so the pid files are read too; these
# include the start time, because pids are reused. A supervisor (keeper.pid) is killed last, because its descendants
# could not be found without it.
run_processes() {
    for file in $(grep -lsF "SPLITBRAIN_DIRECTORY=$directory" /proc/[0-9]*/environ || true); do
        pid=${file#/proc/} && pid=${pid%/environ}
        # The first search also finds longer names and values.
        tr '\0' '\n' 2>/dev/null <"$file" | grep -qxF "SPLITBRAIN_DIRECTORY=$directory" || continue
        is_alive "$pid" && echo "$pid"
    done
    is_marked || return 0
    find "$directory" -name '*.pid' | while read -r file; do
        read -r pid started <"$file" || continue
        [ "$(stat "$pid" 20)" = "$started" ] && is_alive "$pid" || continue
        case $file in */keeper.pid) children=$(descendants "$pid") ;; *) children= ;; esac
        echo "${children:--$pid}"
    done
    return 0
}

is_alive() {
    case $(stat "$1" 1) in '' | Z | X) return 1 ;; esac
}

kill_processes() {
    attempts=0 reported=" "
    while targets=$(run_processes | sort -u) && [ -n "$targets" ]; do
        for target in $targets; do
            name=$(cat "/proc/${target#-}/comm" 2>/dev/null) || continue
            kill -s KILL -- "$target" 2>/dev/null || continue
            case $reported in
            *" ${target#-} "*) ;;
            *) echo "killed process ${target#-} ($name)" && reported="$reported${target#-} " ;;
            esac
        done
        attempts=$((attempts + 1))
        [ "$attempts" -lt "$max_kill_attempts" ] || { echo "processes that cannot be killed: $targets" >&2 && exit 1; }
        sleep 0.1
    done
}

# Print the input for iptables-restore that deletes our chains and all jumps to them; nothing if there are none.
chain_removal_script() {
    "$1-save" | awk -v prefix="$prefix" '
        function is_ours(chain) { return index(chain, prefix) == 1 }
        /^\*/ { table = $0; chains = jumps = deletions = "" }
        /^:/ && is_ours(substr($1, 2)) {
            chains = chains $1 " - [0:0]\n"
            deletions = deletions "-X " substr($1, 2) "\n"
        }
        /^-A/ && !is_ours($2) {
            rule = $0
            gsub(/"([^"\\]|\\.)*"/, "", rule) # a comment may contain anything
            count = split(rule, word, " ")
            for (i = 3; i < count; i++)
                if ((word[i] == "-j" || word[i] == "-g") && is_ours(word[i + 1])) jumps = jumps "-D" substr($0, 3) "\n"
        }
        /^COMMIT/ && chains != "" { printf "%s\n%s%s%sCOMMIT\n", table, chains, jumps, deletions }
    '
}

remove_chains() {
    for program in ip6tables iptables; do
        command -v "$program-save" >/dev/null || continue
        removal=$(chain_removal_script "$program")
        [ -n "$removal" ] || continue
        printf '%s\n' "$removal" | "$program-restore" --wait "$lock_wait_s" --noflush
        case $program in ip6tables) what="IPv6 chain" ;; *) what=chain ;; esac
        printf '%s\n' "$removal" | sed -n "s/^-X /removed $what /p"
    done
}

# Restore the initial state of the services that the run started, stopped or paused. DIRECTORY has a file for each.
restore_services() {
    is_marked || return 0
    find "$directory" -name found.service | while read -r file; do
        read -r verb unit <"$file" || continue
        systemctl kill --signal=CONT "$unit" 2>/dev/null || true
        if [ "$verb" = stop ]; then
            # Also if it is not active: it may still be starting.
            if systemctl is-active --quiet "$unit"; then echo "stop of $unit"; fi
            systemctl stop "$unit"
        elif ! systemctl is-active --quiet "$unit"; then
            systemctl reset-failed "$unit" 2>/dev/null || true # or systemd refuses a unit that was started often
            systemctl start --no-block "$unit" # it may not become ready before its peers are back
            echo "start of $unit"
        fi
    done
}

# A mount that stayed would lead the removal to files that are not ours. The kernel lists real paths, with octal escapes.
unmount_all() {
    is_marked || return 0
    real_directory=$(cd "$directory" && pwd -P)
    cut -d ' ' -f 2 /proc/self/mounts | sort -r | while read -r escaped; do
        mount=$(printf %b "$(printf %s "$escaped" | sed 's/\\/\\0/g')")
        case $mount in "$real_directory"/*) umount "$mount" && echo "unmounted $mount" || exit 1 ;; esac
    done
}

remove_directory() {
    if ! is_marked; then
        [ ! -e "$directory" ] || echo "left $directory, which splitbrain has not marked as its own"
        return 0
    fi
    # The mark goes last, so that the next attempt may finish a removal that has failed.
    find "$directory" -mindepth 1 -maxdepth 1 ! -name "$mark" -exec rm -rf -- {} +
    rm -rf -- "$directory"
    echo "removed $directory"
}

# A step that fails does not keep the others from being tried. Chains go first, and again when no agent can add one.
set +e
failed=
for step in remove_chains kill_processes remove_chains restore_services unmount_all; do
    (set -e; "$step") # not in a condition, where the shell would ignore -e
    [ $? = 0 ] || failed=yes
done
set -e
[ -z "$failed" ] || exit 1 # the directory stays, since it tells the next attempt what to do
remove_directory
