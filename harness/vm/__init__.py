"""`--env vm`: a whole local run inside one QEMU machine whose clock counts instructions, so that a seed repeats it.

    needs      asks the adapter what the test needs; `contents` and `imports` add what that needs in turn
    image      packs all that, boots the image once, and caches it with a snapshot; `tools` provides QEMU and the kernel
    host       restores the snapshot in a `machine`, and exchanges the test and its files through the `mailbox`
    guest      is process 1 of the machine, and runs the test on an `environment` that can stop at any instant

Every byte that the guest reads changes its timing. So no byte may depend on when a test is run, or into which store.
"""
