"""The runs of a night share their builds, but never test stale code."""

from types import SimpleNamespace

from raftstorm.harness.backends.compose import images
from raftstorm.harness.backends.search_cache import BUILDS_VARIABLE


def test_a_night_builds_again_only_if_the_files_or_the_image_have_changed(tmp_path, monkeypatch):
    state, built = {"sources": "a", "image": None}, []
    monkeypatch.setenv(BUILDS_VARIABLE, str(tmp_path))
    monkeypatch.setattr(images, "source_digests", lambda project: state)
    monkeypatch.setattr(images, "connect", lambda: SimpleNamespace(close=lambda: None))
    monkeypatch.setattr(images, "find_image", lambda *_: state["image"])

    def build():
        built.append(state["sources"])
        state["image"] = {"Id": state["sources"]}

    for change in ({}, {}, {"sources": "b"}, {}, {"sources": "a"}, {"image": None}, {}):
        state.update(change)
        images._once_per_night(None, {"kv": {"image": "tag"}}, build)
    assert built == ["a", "b", "a", "a"]
