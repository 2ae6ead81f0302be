"""What survives a power failure: laws for random histories, and the cases that programs rely on."""

import json
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.agent.disk_layer.file import PAGE_SIZE, File
from splitbrain.harness.agent.disk_layer.inodes import Directory
from splitbrain.harness.agent.disk_layer.power_loss import MAX_REPORTED
from support.machines.disk_layer import DIRECTORY, FILE, ModelDisk, read_all

NAMES = (b"a", b"b", b"c")


class History:
    """Makes random changes, and keeps whole copies of each state that a power failure may go back to."""

    def __init__(self, disk, random):
        self.disk, self.random = disk, random
        self.start_over()

    def start_over(self):
        self.trees = [self.copy_tree()]
        """Every tree since the last commit."""
        self.versions = {file: [read_all(file)] for file in self.disk.files.values()}
        """Every content since the last sync of the file."""
        self.committed = {file: versions[0] for file, versions in self.versions.items()}
        self.resized = set()
        self.forced = {}
        """The content that each file has on ext4 after its next commit."""
        self.synced_names = {directory: self.copy_names(directory) for directory in self.list_inodes(Directory)}

    def copy_tree(self):
        return {path: (inode, inode.attributes) for path, inode in self.disk.root.walk()}

    def copy_names(self, directory):
        return {name: directory.entries.get(name) for name in NAMES}

    def list_inodes(self, kind):
        return [inode for _, inode in [(b"", self.disk.root), *self.disk.root.walk()] if isinstance(inode, kind)]

    def draw_place(self):
        return self.random.choice(self.list_inodes(Directory)), self.random.choice(NAMES)

    def step(self):
        actions = [self.create, self.create, self.unlink, self.rename, self.rename, self.rename]
        if self.list_inodes(File):
            actions += [self.write, self.write, self.write, self.resize, self.punch, self.link, self.chmod, self.sync]
        self.random.choice(actions)()
        self.trees.append(self.copy_tree())
        for directory, names in self.synced_names.items():
            self.synced_names[directory] = dict(names.items() & self.copy_names(directory).items())

    def create(self):
        directory, name = self.draw_place()
        if name not in directory.entries:
            self.disk.link(directory, name, inode := self.disk.create_inode(self.random.choice((FILE, DIRECTORY))))
            self.versions[inode], self.committed[inode] = [b""], b""

    def link(self):
        directory, name = self.draw_place()
        if name not in directory.entries:
            self.disk.link(directory, name, self.random.choice(self.list_inodes(File)))

    def unlink(self):
        directory, name = self.draw_place()
        if name in directory.entries and not getattr(directory.entries[name], "entries", None):
            self.disk.unlink(directory, name)

    def rename(self):
        (source, old), (target, new), exchange = self.draw_place(), self.draw_place(), self.random.random() < 0.3
        moved, replaced = source.entries.get(old), target.entries.get(new)
        paths = source.build_path(old), target.build_path(new)
        if moved is None or moved is replaced or max(paths).startswith(min(paths)):
            return
        if replaced is not None and not exchange and (type(moved) is not type(replaced) or has_entries(replaced)):
            return
        if replaced is not None and not exchange and isinstance(moved, File) and moved.has_delayed_blocks():
            self.forced[moved] = read_all(moved)
        self.disk.rename(source, old, target, new, exchange=exchange)

    def chmod(self):
        file = self.random.choice(self.list_inodes(File))
        self.disk.set_attributes(file, file.attributes._replace(mode=file.attributes.mode ^ 0o200))

    def draw_range(self):
        file = self.random.choice(self.list_inodes(File))
        start = self.random.choice((0, file.size, PAGE_SIZE, self.random.randrange(3 * PAGE_SIZE)))
        return file, start, start + self.random.choice((1, 100, PAGE_SIZE, 2 * PAGE_SIZE + 1))

    def write(self):
        file, start, end = self.draw_range()
        self.disk.write(file, start, bytes([self.random.randint(1, 255)]) * (end - start))
        self.versions[file].append(read_all(file))

    def resize(self):
        file, size, _ = self.draw_range()
        self.disk.resize(file, size)
        self.resized.add(file)
        self.force(file, lambda old: old[:size].ljust(size, b"\0"))

    def punch(self):
        file, start, end = self.draw_range()
        if start < file.size:
            self.disk.punch_hole(file, start, end)
            self.force(file, lambda old: (old[:start] + bytes(end - start) + old[end:])[: len(old)])

    def force(self, file, change):
        """Note a change that is in the journal, and can therefore outlive any of the writes before it."""
        self.forced[file] = change(self.forced.get(file, self.committed[file]))
        self.versions[file] = [*dict.fromkeys([*self.versions[file], *map(change, self.versions[file])])]

    def sync(self):
        inode, transaction = self.random.choice(self.list_inodes((File, Directory))), self.disk.journal.transaction
        self.disk.sync(inode, data_only=self.random.random() < 0.5)
        if isinstance(inode, File):
            self.committed[inode] = self.forced[inode] = read_all(inode)
            self.versions[inode] = [read_all(inode)]
        else:
            self.synced_names[inode] = self.copy_names(inode)
        if self.disk.journal.transaction != transaction:  # test_ext4.py checks when that happens
            self.trees, self.committed, self.forced = [], self.committed | self.forced, {}

    def check(self, torn, posix):
        self.disk.assert_well_formed()
        assert set(self.disk.files.values()) == set(self.list_inodes(File))
        if not posix:
            assert self.copy_tree() in (self.trees if torn else self.trees[:1])
        for directory in self.list_inodes(Directory):
            assert self.synced_names.get(directory, {}).items() <= self.copy_names(directory).items()
        for file in self.list_inodes(File):
            if torn:
                assert_made_of(read_all(file), self.versions[file], posix or file in self.resized)
            else:
                assert read_all(file) == (self.versions[file][0] if posix else self.committed[file])


def has_entries(inode):
    return isinstance(inode, Directory) and bool(inode.entries)


def assert_made_of(content, versions, may_have_holes):
    """Each page is that of some version. Only POSIX or a change of size allows zeros where that version ended."""
    assert min(map(len, versions)) <= len(content) <= max(map(len, versions))
    for start in range(0, len(content), PAGE_SIZE):
        page = content[start : start + PAGE_SIZE]
        candidates = [version[start : start + len(page)] for version in versions]
        assert page in [candidate.ljust(len(page), b"\0") if may_have_holes else candidate for candidate in candidates]


@pytest.mark.integration
@pytest.mark.parametrize("posix", [False, True], ids=["ext4", "posix"])
@pytest.mark.parametrize("torn", [False, True], ids=["lose", "torn"])
@settings(derandomize=True, database=None, max_examples=60)
@given(seed=st.integers(0, 2**32), step_counts=st.lists(st.integers(0, 60), min_size=2, max_size=3))
def test_only_unsynced_changes_are_lost_and_the_tree_stays_well_formed(torn, posix, seed, step_counts):
    with ModelDisk() as disk:
        history = History(disk, Random(seed))
        for step_count in step_counts:
            for _ in range(step_count):
                history.step()
            disk.cut(torn, posix, seed)
            history.check(torn, posix)
            history.start_over()


def list_outcomes(scenario, torn=False, posix=False):
    """Return the states in which power failures leave a scenario that starts with the durable file `a`."""
    outcomes = []
    for seed in range(40 if torn else 1):
        with ModelDisk() as disk:
            file = disk.add("a", b"old")
            disk.sync_all()
            scenario(disk, file)
            disk.cut(torn, posix, seed)
            if (files := disk.read_files()) not in outcomes:
                outcomes.append(files)
    return sorted(outcomes, key=lambda files: sorted(files.items()))


def sync_a_new_file(disk, _):
    disk.sync(disk.add("b", b"new"))


def replace_and_sync_the_directory(disk, _):
    disk.add("b", b"new")
    disk.move("b", "a")
    disk.sync(disk.root)


def rename_to_a_new_name_and_sync_the_directory(disk, _):
    disk.add("b", b"new")
    disk.move("b", "c")
    disk.sync(disk.root)


def rewrite(disk, file):
    disk.resize(file, 0)
    disk.write(file, 0, b"new")
    disk.close(file)


def rewrite_and_sync_something_else(disk, file):
    rewrite(disk, file)
    disk.sync(disk.root)


def write_directly_and_sync_something_else(disk, file):
    disk.write(file, 0, b"new")
    disk.send_to_drive(file)
    disk.sync(disk.root)


def write_directly_and_sync_the_data_of_something_else(disk, file):
    disk.sync(other := disk.add("b"))
    disk.write(file, 0, b"new")
    disk.send_to_drive(file)
    disk.sync(other, data_only=True)


def forget_to_sync_the_parent(disk, _):
    directory = disk.add("d", attributes=DIRECTORY)
    disk.sync(disk.add("d/b", b"new"))
    disk.sync(directory)


def move_into_a_new_directory_and_sync_the_old_one(disk, _):
    disk.add("d", attributes=DIRECTORY)
    disk.add("d/e", attributes=DIRECTORY)
    disk.move("a", "d/e/a")
    disk.sync(disk.root)


@pytest.mark.parametrize(
    ("scenario", "on_ext4", "under_posix"),
    [
        (sync_a_new_file, {"a": b"old", "b": b"new"}, {"a": b"old"}),
        (replace_and_sync_the_directory, {"a": b"new"}, {"a": b""}),
        (rename_to_a_new_name_and_sync_the_directory, {"a": b"old", "c": b""}, {"a": b"old", "c": b""}),
        (rewrite, {"a": b"old"}, {"a": b"old"}),
        (rewrite_and_sync_something_else, {"a": b"new"}, {"a": b"old"}),
        (write_directly_and_sync_something_else, {"a": b"new"}, {"a": b"old"}),
        (write_directly_and_sync_the_data_of_something_else, {"a": b"new", "b": b""}, {"a": b"old"}),
        (forget_to_sync_the_parent, {"a": b"old", "d/b": b"new"}, {"a": b"old"}),
        (move_into_a_new_directory_and_sync_the_old_one, {"d/e/a": b"old"}, {"d/e/a": b"old"}),
    ],
)
def test_ext4_keeps_more_than_posix_promises(scenario, on_ext4, under_posix):
    assert list_outcomes(scenario) == [on_ext4]
    assert list_outcomes(scenario, posix=True) == [under_posix]


@pytest.mark.parametrize(
    ("offset", "data_only", "is_committed"),
    [(0, True, False), (0, False, True), (3, True, True), (None, False, False)],
    ids=["overwrite and fdatasync", "overwrite and fsync", "append and fdatasync", "only fsync"],
)
def test_a_sync_saves_other_files_names_only_if_it_has_to_commit_a_change_of_its_own(offset, data_only, is_committed):
    def scenario(disk, file):
        disk.add("b")
        if offset is not None:
            disk.write(file, offset, b"new")
        disk.sync(file, data_only=data_only)

    [files] = list_outcomes(scenario)
    assert (b"new" in files["a"], "b" in files) == (offset is not None, is_committed)


@pytest.mark.parametrize(("size", "survivor"), [(2, b"ol"), (3, b"old"), (5, b"old\0\0")])
def test_a_change_of_size_does_not_save_the_writes_before_it(size, survivor):
    def scenario(disk, file):
        disk.write(file, 0, b"new")
        disk.resize(file, size)
        disk.sync(disk.root)

    assert list_outcomes(scenario) == [{"a": survivor}]


def test_a_replacement_is_not_flushed_if_its_space_was_reserved():
    def scenario(disk, _):
        disk.reserve(file := disk.add("b"), 0, 3)
        disk.resize(file, 3)
        disk.write(file, 0, b"new")
        disk.move("b", "a")
        disk.sync(disk.root)

    assert list_outcomes(scenario) == [{"a": bytes(3)}]


def test_only_posix_separates_a_truncation_from_the_rewrite():
    assert list_outcomes(rewrite, torn=True) == [{"a": b"new"}, {"a": b"old"}]
    assert {"a": b""} in list_outcomes(rewrite, torn=True, posix=True)


def test_on_ext4_an_append_does_not_outlive_an_earlier_rename():
    def rename_and_append(disk, file):
        disk.move("a", "b")
        disk.write(file, 3, b"er")

    assert list_outcomes(rename_and_append, torn=True) == [{"a": b"old"}, {"b": b"old"}, {"b": b"older"}]


def test_a_torn_append_is_a_prefix_on_ext4_and_may_have_holes_under_posix():
    def append(disk, file):
        disk.write(file, 3, b"x" * 3 * PAGE_SIZE)

    contents = [files["a"] for files in list_outcomes(append, torn=True)]
    assert len(contents) > 2
    assert all(contents[-1].startswith(content) for content in contents)
    assert any(b"\0x" in files["a"] for files in list_outcomes(append, torn=True, posix=True))


def test_any_of_the_overwritten_pages_may_survive():
    def overwrite(disk, file):
        disk.write(file, 0, b"o" * 2 * PAGE_SIZE)
        disk.sync(file)
        disk.write(file, 0, b"n" * 2 * PAGE_SIZE)

    assert [files["a"][::PAGE_SIZE] for files in list_outcomes(overwrite, torn=True)] == [b"nn", b"no", b"on", b"oo"]


def test_the_report_names_what_was_lost():
    with ModelDisk() as disk:
        disk.add("d", attributes=DIRECTORY)
        log, _ = disk.add("d/log", b"12345"), disk.add("gone")
        disk.sync_all()
        disk.write(log, 3, b"4xyz")
        disk.add("new", b"ab")
        disk.move("d/log", "log")
        disk.unlink(disk.root, b"gone")
        names = ["create new", "rename d/log -> log", "unlink gone"]
        expected = {"files": {"log": 3, "new": 2}, "bytes": 5, "names": names, "more_files": 0, "more_names": 0}
        assert disk.cut() == expected
        assert disk.cut() == expected | {"files": {}, "bytes": 0, "names": []}


def test_the_report_is_bounded_and_is_valid_json_for_any_name():
    with ModelDisk() as disk:
        for size in range(1, MAX_REPORTED + 4):
            disk.link(disk.root, b"\xff%d" % size, file := disk.create_inode(FILE))
            disk.write(file, 0, b"x" * size)
        report = json.loads(json.dumps(disk.cut(), ensure_ascii=False).encode())
    assert list(report["files"].values()) == list(range(MAX_REPORTED + 3, 3, -1))
    assert (report["names"][0], report["more_files"], report["more_names"]) == ("create \\xff1", 3, 3)
