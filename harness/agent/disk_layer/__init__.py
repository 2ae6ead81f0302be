"""The disk layer: a FUSE daemon that covers a node's data directory, tracks what was synced, and can lose the rest.

The model, which knows nothing of FUSE, is `disk` with `inodes`, `file`, `journal` and `backing_store`. `power_loss`
acts on the model. `handlers` answers the kernel, and `daemon` answers the agent.

docs/disks-and-clocks.md says what is durable. The layer differs from ext4 in the following ways.

What a power failure may leave:

- A sync of a part of a file makes the whole file durable, so a test can miss a forgotten sync of another part.
- The layer does not see `sync_file_range`, so a power failure may lose data that ext4 would keep.
- Real ext4 has a few more outcomes. It can leave zeros in place of an append to a file's last block, and it can commit
  a rename while the new content is still on its way to the disk.
- The layer can roll back 64 MiB of overwritten pages, 10,000 changes of names and attributes, 256 MiB of deleted data,
  and a truncation of 32 MiB. Beyond that, it makes changes durable without a sync.
- The adapter's `logs` keep their unsynced writes. But a new log file in the data directory can disappear as a whole if
  its directory entry is not durable yet.

Failed and delayed syncs:

- A failed sync does not drop the dirty pages of a file that is open more than once, or of an unsynced append of more
  than 32 MiB.
- A dropped page becomes dirty again if the program writes to any part of it, or removes a part of it by a truncation or
  a punched hole. Nothing else saves the page. Once it is lost, it has its former content, or zeros if it had none. If
  the file's last change is an append that is not durable, the file ends before the first lost page of that append.
- Dropped pages leave the cache when the fault ends. Linux may keep them for longer, so a test misses a program that
  recovers from such pages after a restart and does not write them again.
- A delayed sync also blocks writes and other syncs of that file, because FUSE holds the lock of the inode.
- `sync` and `syncfs` are never delayed, and never fail.

Features and speed:

- The layer is a separate mount, so renaming or linking a file into it from outside fails with `EXDEV`.
- It lacks access control lists, `SEEK_HOLE`, reflinks, birth times, `RWF_NOWAIT`, `FS_IOC_GETFLAGS`, FIEMAP and
  `COLLAPSE_RANGE`. Reads do not update access times, and unaligned `O_DIRECT` writes are accepted.
- It usually costs throughput. But it never syncs the real disk, so some runs get faster.

`agent.launcher` lists the limits that the disk layer shares with the clock layer.
"""
