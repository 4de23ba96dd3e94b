"""Which statements count as changed."""

from pathlib import Path

import pytest

from raftstorm.harness.node_coverage.changed_code import changed_statements, is_server_code, read_change
from tests.harness.nightly.repository import create_repository, git

OLD = '''\
LIMIT = 1


class Log:
    def append(self, entry, sync=True):
        """Adds an entry."""
        self.entries.append(entry)
        if sync:
            self.flush()
            self.sync()
        return entry

    def last(self):
        return max(
            self.entries,
        )
'''


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        pytest.param("Adds an entry.", "Appends.", [], id="a docstring"),
        pytest.param("        if sync:", "        # why\n        if (sync):  # really", [], id="comments"),
        pytest.param("max(\n            self.entries,\n        )", "max(self.entries)", [], id="formatting"),
        pytest.param("LIMIT = 1", "LIMIT = 2", [("", 1)], id="a constant"),
        pytest.param("if sync:", "if not sync:", [("Log.append", 8)], id="only the header of a block"),
        pytest.param("            self.entries,", "            self.terms,", [("Log.last", 14)], id="a later line"),
        pytest.param("            self.sync()", "        self.sync()", [("Log.append", 10)], id="out of its block"),
        pytest.param("            self.sync()\n", "", [("Log.append", 9)], id="a deletion stays in its block"),
        pytest.param("        return entry\n", "", [("Log.append", 10)], id="and in its function"),
        pytest.param("sync=True", "sync=False", [("Log.append", 7)], id="a signature needs a call"),
        pytest.param(OLD[OLD.index("\n    def last") :], "", [("", 4)], id="a deleted function"),
        pytest.param(OLD[OLD.index("return max") :], '"""Nothing."""', [("", 4)], id="an emptied one"),
        pytest.param("LIMIT = 1", "LIMIT = 1\nf = lambda: 1 if LIMIT else 2", [("", 2)], id="expressions with a body"),
        pytest.param("LIMIT = 1", "LIMIT = (", [("", 1)], id="a syntax error"),
        pytest.param(
            "        return entry",
            "        def undo():\n            match entry:\n                case 1:\n                    pass",
            [("Log.append.undo", 12), ("Log.append.undo", 13), ("Log.append.undo", 14), ("Log.append", 10)],
            id="an inner function",
        ),
    ],
)
def test_changed_statements(old, new, expected):
    assert old in OLD
    changed = changed_statements(OLD.encode(), OLD.replace(old, new).encode())
    assert {(each.scope.name, each.lines.start) for each in changed} == set(expected)


def test_a_file_as_windows_saves_it_has_not_changed():
    assert changed_statements(OLD.encode(), OLD.replace("\n", "\r\n").encode("utf-8-sig")) == []


@pytest.mark.processes
@pytest.mark.usefixtures("in_tmp_path")
def test_what_git_knows_of_a_change():
    base = create_repository()
    git("mv", "node", "server")
    source = Path("server")
    assert not any(read_change(source, base).statements.values()), "a moved file has not changed"

    git("commit", "-m", "Move the node")
    (source / "runtime/frames.py").unlink()
    assert [name for name, each in read_change(source, "HEAD").statements.items() if each] == ["runtime/__main__.py"]

    (source / "Dockerfile").write_text("ARG BASE\nFROM ${BASE}\nCOPY requirements.txt /\n")
    (source / "requirements.txt").touch()
    git("add", ".")
    git("commit", "-m", "Add requirements")
    assert not read_change(source, "HEAD").has_dockerfile
    (source / "requirements.txt").write_text("msgpack")
    assert read_change(source, "HEAD").has_dockerfile


def test_only_the_server_is_measured():
    names = ["raft/log.py", "raft/test_log.py", "tests/helper.py", "raftctl.py", "disk/fuse.py", "storage/disk.py"]
    assert list(filter(is_server_code, names)) == ["raft/log.py", "storage/disk.py"]
