"""Compiled templates are reused until their source changes."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from jinja2 import Environment, FileSystemLoader

from raftstorm.results.views.template_cache import TemplateCache


def test_a_template_is_compiled_again_only_when_it_has_changed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    compiled: list[str] = []
    compile_one = Environment.compile

    def counted(self: Environment, source: str, name: str, *rest: object) -> object:
        compiled.append(source)
        return compile_one(self, source, name, *rest)  # type: ignore[call-overload]

    def render_text(text: str) -> str:
        (tmp_path / "page.txt.j2").write_text(text)
        environment = Environment(loader=FileSystemLoader(tmp_path), bytecode_cache=TemplateCache())
        return environment.get_template("page.txt.j2").render(run="r1")

    monkeypatch.setattr(Environment, "compile", counted)
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    monkeypatch.setattr(sys, "pycache_prefix", None)
    assert [render_text(text) for text in ("{{ run }}", "{{ run }}", "{{ run }}!", "{{ run }}!")] == [
        "r1",
        "r1",
        "r1!",
        "r1!",
    ]
    assert compiled == ["{{ run }}", "{{ run }}!"]
    (tmp_path / "__pycache__").chmod(0o500)
    (kept,) = (tmp_path / "__pycache__").iterdir()
    kept.write_bytes(b"cut")
    assert render_text("{{ run }}?") == "r1?"
