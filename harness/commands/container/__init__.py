"""`splitbrain container`: run another command of splitbrain in a Linux container, with `local` nodes.

command      the command line, and the steps in order
arguments    what the inner command is given: its environment and its variables
mounts       the directories that the container shares with this machine
image        the image, and the tag that follows from its content
packages     splitbrain and its libraries, as they are installed here
launch       the container's privileges and its life
client       calls of the program `docker`

All of this also runs on macOS, so it must make no call that only Linux has.
"""
