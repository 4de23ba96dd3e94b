"""Encodings, limits and error messages of TOML files."""

from __future__ import annotations

import codecs
from pathlib import Path

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.loading import load_file
from raftstorm.harness.toml_file import MAX_KEY_PARTS, MB, read_toml

TEXT = '# Größe\r\nname = "größer"\r\n\r\n[[host]]\r\naddress = "1.2.3.4"\r\n'


@pytest.mark.parametrize(
    "data",
    [
        TEXT.encode(),
        codecs.BOM_UTF8 + TEXT.encode(),
        TEXT.encode("utf-16"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
        TEXT.encode("utf-16-le"),
        TEXT.encode("utf-32"),
    ],
)
def test_encodings_with_a_byte_order_mark(tmp_path: Path, data: bytes) -> None:
    path = tmp_path / "hosts.toml"
    path.write_bytes(data)
    file = read_toml("The inventory", str(path))
    assert file.content == {"name": "größer", "host": [{"address": "1.2.3.4"}]}
    assert file.table_locations("host") == ["[[host]] 1 (line 4)"]


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (TEXT.encode("cp1252"), "cannot be read at line 1: it is not UTF-8: save it as UTF-8."),
        (b"a = 1\0\0\0\nb = 2", "cannot be read at line 1: a NUL byte, so this is not a text file."),
        (b"a = " + b"[" * 5000, "is nested too deeply."),
        (b"a = 1\nb" + b" . b" * 200_000 + b" = 1", f"has a key of more than {MAX_KEY_PARTS} parts at line 2."),
        (b"['a'" + b'."a"' * MAX_KEY_PARTS + b"]", f"has a key of more than {MAX_KEY_PARTS} parts at line 1."),
        (b"# " + b"a" * MB, "is longer than 1 MB."),
        (b"a = " + b"9" * 5000, "contains an integer with more than 4300 digits."),
        (b"a = sim", 'is not TOML: Invalid value (at line 1, column 5): text needs straight quotes, as in "sim".'),
        (b"a = 1\na = 2", "is not TOML: Cannot overwrite a value (at end of document): it was given before."),
    ],
)
def test_unreadable_files_are_rejected(tmp_path: Path, data: bytes, message: str) -> None:
    path = tmp_path / "hosts.toml"
    path.write_bytes(data)
    with pytest.raises(BadInput) as raised:
        read_toml("The inventory", str(path))
    assert str(raised.value).startswith(f"The inventory {path} {message}")


def test_carriage_return_line_endings(tmp_path: Path) -> None:
    path = tmp_path / "hosts.toml"
    path.write_bytes(b"# hosts\ra = 1\rb = sim\r")
    with pytest.raises(BadInput, match="line 3"):
        read_toml("The inventory", str(path))
    path.write_bytes(b"# hosts\ra = 1\r[[host]]\r")
    assert read_toml("The inventory", str(path)).table_locations("host") == ["[[host]] 1 (line 3)"]


def test_dots_in_strings_do_not_count_as_key_parts(tmp_path: Path) -> None:
    path = tmp_path / "dots.toml"
    dots = ".".join("a" * 99)
    path.write_text(f'a = "{dots}" # {dots}\nb = """\n"{dots}"\n"""\nc = \'\'\'{dots}\'\'\'\nd = 1.5')
    assert read_toml("The experiment", str(path)).content["c"] == dots


def test_type_error_names_the_file(tmp_path: Path) -> None:
    path = tmp_path / "nightly.toml"
    path.write_text("workload = 'register'\nseed = 1.5\n")
    with pytest.raises(BadInput) as raised:
        load_file(str(path))
    assert str(raised.value) == f"The experiment {path} is invalid: 'seed' must be an integer, not a decimal number."
