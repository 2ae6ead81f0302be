"""The model `ext4` against the real one: the same random calls on both, and then a power failure.

A copy of a mounted image is what a power failure would leave of it. A state consists of *facts*: the file that each
name refers to, and the size and the sectors of each file. A fact is lost as far back as it last had its value.
"""

import os
import shutil
import subprocess
import time
from collections import defaultdict
from contextlib import ExitStack, contextmanager
from random import Random

import pytest

from splitbrain.harness.agent import libc
from splitbrain.harness.agent.disk_layer.file import PAGE_SIZE
from splitbrain.harness.agent.disk_layer.protocol import FALLOCATE_KEEP_SIZE, FALLOCATE_PUNCH_HOLE, RENAME_EXCHANGE
from support.machines.disk_layer import TIMEOUT_S, mount_layer

pytestmark = pytest.mark.slow  # not `local`: a user namespace may not mount a loop device

SEQUENCE_COUNT = 200
SECTOR_SIZE, SECTORS_PER_PAGE = PAGE_SIZE // 4, 4
NAMES = ("a", "b", "c", "d/a", "d/b")
AT_FDCWD, CLOCK_REALTIME_COARSE, SYNC_FILE_RANGE_WAIT_BEFORE = -100, 5, 1


def run(*command):
    subprocess.run(command, check=True, capture_output=True, text=True, timeout=TIMEOUT_S)


@contextmanager
def mount_image(image):
    """Mount it where only the returned path leads, so that no test can leave it behind."""
    (target := image.with_suffix(".mount")).mkdir(exist_ok=True)
    # A periodic commit would hide losses, and could tear the copy.
    script = 'mount -o loop,commit=600 "$0" "$1" && echo && read line; umount "$1"'
    command = ["unshare", "--mount", "sh", "-c", script, image, target]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        if not process.stdout.readline():
            raise OSError(f"cannot mount {image}")
        yield f"/proc/{process.pid}/root{target}"


@pytest.fixture(scope="module")
def empty_image(tmp_path_factory):
    image = tmp_path_factory.mktemp("ext4") / "empty"
    try:
        run("mkfs.ext4", "-q", "-b", str(PAGE_SIZE), "-E", "lazy_itable_init=0,lazy_journal_init=0", image, "16M")
        with mount_image(image):
            return image
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"needs mkfs.ext4, and the right to mount a loop device: {error}")


class Tree:
    """Makes calls below a directory. Files are numbered by their modes, which identify them after a power failure."""

    def __init__(self, root, sync_all):
        self.root, self.syncfs = root, sync_all
        self.descriptors = []

    def close(self):
        for descriptor in self.descriptors:
            os.close(descriptor)

    def create(self, name):
        mode = 0o600 + len(self.descriptors)
        self.descriptors.append(os.open(f"{self.root}/{name}", os.O_RDWR | os.O_CREAT | os.O_EXCL, mode))

    def mkdir(self):
        os.mkdir(f"{self.root}/d")

    def link(self, old, new):
        os.link(f"{self.root}/{old}", f"{self.root}/{new}")

    def unlink(self, name):
        os.unlink(f"{self.root}/{name}")

    def rename(self, old, new, flags):
        libc.call("renameat2", AT_FDCWD, f"{self.root}/{old}".encode(), AT_FDCWD, f"{self.root}/{new}".encode(), flags)

    def write(self, file, offset, data, flags):
        os.pwritev(self.descriptors[file], [data], offset, flags)

    def rewrite(self, file, data):
        with open(f"/proc/self/fd/{self.descriptors[file]}", "wb") as reopened:
            reopened.write(data)

    def truncate(self, file, size):
        os.ftruncate(self.descriptors[file], size)

    def fallocate(self, file, mode, offset, size):
        libc.call("fallocate", self.descriptors[file], mode, offset, size)

    def fsync(self, file):
        os.fsync(self.descriptors[file])

    def fdatasync(self, file):
        os.fdatasync(self.descriptors[file])

    def sync_directory(self, name):
        os.fsync(directory := os.open(f"{self.root}/{name}", os.O_RDONLY))
        os.close(directory)

    def settle(self):
        """Wait for the writes that ext4 has begun by itself, and until a change gives a file a new time."""
        for descriptor in self.descriptors:
            libc.call("sync_file_range", descriptor, 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE)
        now = time.time_ns()
        while time.clock_gettime_ns(CLOCK_REALTIME_COARSE) <= now:
            os.sched_yield()


def read_facts(root, descriptors=()):
    """Return the facts about the names and the files below a directory, and about these open files."""
    facts = {("name", name): None for name in NAMES} | {("name", "d"): os.path.isdir(f"{root}/d")}
    contents = {file: os.pread(descriptor, 1 << 20, 0) for file, descriptor in enumerate(descriptors)}
    for name in NAMES:
        if os.path.exists(path := f"{root}/{name}"):
            facts["name", name] = file = os.stat(path).st_mode & 0o177
            if file not in contents:
                with open(path, "rb") as opened:
                    contents[file] = opened.read()
    for file, content in contents.items():
        facts[file, "size"] = len(content)
        for sector in range(16 * SECTORS_PER_PAGE):
            facts[file, sector] = frozenset(content[sector * SECTOR_SIZE :][:SECTOR_SIZE]) or frozenset({0})
    return facts


def draw_call(random, facts, step, dirty):
    """Return the name and the arguments of a method of `Tree`."""
    name, other = random.sample(NAMES, 2)
    if not (files := [file for file, part in facts if part == "size"]):
        return "create", "a"
    file = random.choice(files)
    size, unit = facts[file, "size"], random.choice((SECTOR_SIZE, PAGE_SIZE))
    offset = random.choice((0, size, random.randrange(0, size + 1, unit), random.randrange(5) * unit)) % (
        12 * PAGE_SIZE
    )
    data = bytes([step]) * random.randint(1, 3) * unit
    # The model syncs the whole file, and ext4 only the range that a synchronous write has changed.
    flags = 0 if file in dirty else random.choice((os.RWF_DSYNC, os.RWF_SYNC))
    mode = random.choice((0, 0, FALLOCATE_KEEP_SIZE, FALLOCATE_KEEP_SIZE | FALLOCATE_PUNCH_HOLE))
    weights = {
        ("create", name): 6,
        ("mkdir",): 2,
        ("link", name, other): 2,
        ("unlink", name): 2,
        ("rename", name, other, 0): 8,
        ("rename", name, other, RENAME_EXCHANGE): 2,
        ("write", file, offset, data, flags): 2,
        ("write", file, offset, data, 0): 12,
        ("rewrite", file, data): 1,
        ("truncate", file, random.choice((offset, offset + len(data)))): 3,
        ("fallocate", file, mode, offset, len(data)): 4,
        ("fsync", file): 3,
        ("fdatasync", file): 4,
        ("sync_directory", random.choice((".", "d"))): 1,
        ("syncfs",): 0.5,
    }
    return random.choices(list(weights), list(weights.values()))[0]


def list_covered(call, facts):
    """Return the facts that POSIX makes durable when the call returns."""
    match call:
        case ("syncfs",):
            return list(facts)
        case ("fsync" | "fdatasync", file) | ("write", file, _, _, os.RWF_DSYNC | os.RWF_SYNC):
            return [fact for fact in facts if fact[0] == file]
        case ("sync_directory", directory):
            return [fact for fact in facts if fact[0] == "name" and (os.path.dirname(fact[1]) or ".") == directory]
    return []


def attempt(tree, call):
    try:
        getattr(tree, call[0])(*call[1:])
    except (FileNotFoundError, FileExistsError):
        return False
    return True


def play(random, real, model):
    """Make random calls on both. Return those that succeeded, the facts after each, and when each was last synced."""
    calls, states, synced_at, dirty = [], [read_facts(model.root)], defaultdict(int), set()
    length = random.randint(5, 40)
    while len(calls) < length:
        call = draw_call(random, states[-1], len(states), dirty)
        has_succeeded = attempt(real, call)
        assert attempt(model, call) == has_succeeded
        if has_succeeded:
            real.settle()
            calls.append(tuple(f"{len(part)} x {part[0]}" if isinstance(part, bytes) else part for part in call))
            states.append(read_facts(model.root, model.descriptors))
            covered = list_covered(call, states[-1])
            synced_at.update(dict.fromkeys(covered, len(calls)))
            dirty = (dirty | {call[1]} if isinstance(call[-1], int | bytes) else dirty) - {fact[0] for fact in covered}
    return calls, states, synced_at


def list_steps(states, fact, value):
    """Return the steps after which the fact had that value, if only on the way to a larger size."""
    if fact[1] == "size":
        sizes = [state.get(fact, 0) for state in states]
        pairs = zip(sizes, sizes[1:] + sizes[-1:], strict=True)
        return [step for step, (size, next_size) in enumerate(pairs) if size == value or size < value < next_size]
    return [step for step, state in enumerate(states) if state.get(fact, frozenset({0})) == value]


@pytest.fixture(scope="module")
def layer(tmp_path_factory):
    with mount_layer(tmp_path_factory.mktemp("data")) as layer:
        yield layer


@pytest.mark.rotated
@pytest.mark.parametrize("seed", range(SEQUENCE_COUNT))
def test_the_model_loses_whatever_ext4_loses_and_nothing_that_was_synced(empty_image, layer, tmp_path, seed):
    image, copy = tmp_path / "image", tmp_path / "copy"
    run("cp", "--sparse=always", empty_image, image)
    for path in layer.path.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    layer.call("sync_all")
    with ExitStack() as stack:
        stack.callback(os.umask, os.umask(0))
        root = stack.enter_context(mount_image(image))
        real, model = Tree(root, lambda: run("sync", "-f", root)), Tree(layer.path, lambda: layer.call("sync_all"))
        stack.callback(real.close)
        stack.callback(model.close)
        calls, states, synced_at = play(Random(seed), real, model)
        assert read_facts(root, real.descriptors) == states[-1]
        run("cp", "--sparse=always", image, copy)
        layer.cut()
    with mount_image(copy) as root:
        on_ext4, on_model = read_facts(root), read_facts(layer.path)
    image.unlink()
    copy.unlink()

    for fact, value in on_model.items():
        steps, context = list_steps(states, fact, value), f"{fact} is {value}, and {on_ext4.get(fact)} on ext4: {calls}"
        assert steps[-1] >= synced_at[fact], context
        if on_ext4.get(fact, value) != value:
            assert steps[0] <= list_steps(states, fact, on_ext4[fact])[-1], context
