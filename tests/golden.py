"""Compares a whole output with a file. After a deliberate change, set RAFTSTORM_REWRITE_GOLDEN=1, and read the diff."""

import os


def assert_golden(path, text):
    if os.environ.get("RAFTSTORM_REWRITE_GOLDEN"):
        path.write_text(text)
    assert text == path.read_text()
