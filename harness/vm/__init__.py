"""`--env vm`: a whole local run inside one QEMU machine whose clock counts instructions, so that a seed repeats it.

    needs      asks the adapter what the test needs; `contents` and `imports` add what that needs in turn
    image      packs all that, boots the image once, and caches it with a snapshot; `tools` provides QEMU and the kernel
    host       restores the snapshot in a `machine`, and exchanges the test and its files through the `mailbox`
    guest      is process 1 of the machine, and runs the test on an `environment` that can stop at any instant

Every byte that the guest reads changes its timing. So no byte may depend on when a test is run, or into which store.

The guest has no network device, and cannot write to the user's files. Its image has copies, under the same paths, of:

- the adapter, its imports, its `extra_files`, and the files that it reads to describe the nodes
- the programs and files that commands, scripts and configurations name, with their libraries
- the Debian or RPM packages of these programs, the adapter's `packages`, and the usual shell utilities

The virtual machine has these limits:

- The dependencies of RPM packages are left out. With another package manager, the guest gets only the most basic
  utilities.
- Of the shell's variables, the guest gets only the variables that the user's Python code and scripts name, and
  those in SPLITBRAIN_PASS_ENV. Nodes get only the latter, as outside the guest.
- The host must be x86-64. The guest has one core without AVX-512, and its date is always 1 January 2027.
- The guest can return at most 1 GB of files.
- The guest does not see the store, so `--nemesis explore` does not remember crash points from one run to the next.
- Determinism rests on a side effect of QEMU's recording mode (`machine.CLOCK`), which versions 7.2 and 10.0 have.
  `splitbrain doctor` tests for that effect, and so does each build of an image.
- Only Debian's kernels and builds of QEMU have been tested. Ubuntu's layout has been tested with packages that imitate
  it.
"""
