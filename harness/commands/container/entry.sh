#!/bin/sh
# Run a program of /opt/splitbrain/bin as the user of the host. Usage: entry UID GID GROUPS DIRECTORY PROGRAM ARGUMENT...
#
# Only this script has the container's capabilities. The program starts in a user namespace, where it is root but has only
# the rights of that user. The namespace is created here because Ubuntu allows that only with CAP_SYS_ADMIN.
set -eu
user=$1 group=$2 groups=$3 directory=$4 program=$5
shift 5

# This is the container's own copy of the device. In a rootless engine it is the host's, and cannot be changed.
chmod a+rw /dev/fuse 2>/dev/null || true

exec setpriv --reuid "$user" --regid "$group" --groups "$groups" --inh-caps +sys_admin --ambient-caps +sys_admin \
    unshare --user --map-root-user --wd "$directory" "/opt/splitbrain/bin/$program" "$@"
