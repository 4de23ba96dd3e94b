"""Traces that stay in their files give the same records as traces in memory."""

import pickle

import pytest

from raftstorm.checkers import json_lines
from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.node_timelines import timelines_from_traces
from raftstorm.checkers.history import History
from raftstorm.checkers.json_lines import JsonLines
from raftstorm.checkers.raft.trace_lines import trace_lines

RECORDS = [{"term": 1}, {"term": 2}, {"term": 3}]


@pytest.mark.parametrize("size", [1, 2, 7, 512])
@pytest.mark.parametrize("bad", [b"", b'{"term":"{"term":9}', b"[1]", b'{"a":"\xff"}', b'{"term":8}{"term":9}'])
@pytest.mark.parametrize("end", [b"", b"\n", b'\n{"te'])
def test_only_complete_objects_are_records(size, bad, end, monkeypatch):
    monkeypatch.setattr(json_lines, "BLOCK_BYTES", size)
    monkeypatch.setattr(json_lines, "CHUNK_LINES", size)
    lines = JsonLines(b'{"term":1}\n' + bad + b'\n{"term":2}\r\n{"term":3}' + end)
    assert [*lines] == lines[:] == [*pickle.loads(pickle.dumps(lines))] == RECORDS
    assert (len(lines), lines[-1]) == (3, RECORDS[-1])


def test_a_file_and_its_records_give_the_same_trace_lines():
    lines = JsonLines(b'{"term":1,"voters":["n1"],"snapshot":{"index":1,"digest":"a"},"unknown":1}\n{"term":2}\n')
    assert trace_lines(Recording(History([]), {"n1": lines})) == trace_lines(Recording(History([]), {"n1": [*lines]}))


def test_a_timeline_ignores_a_field_of_the_wrong_type():
    lines = JsonLines(
        b'{"mono":1,"term":1,"role":"leader","commit":4}\n'
        b'{"mono":2,"term":"x","role":"leader"}\n'
        b'{"mono":3,"term":2,"role":"leader","commit":true}\n'
    )
    states = timelines_from_traces({"n1": lines}, {"mono_base_ns": 0}, 10)["n1"].states
    assert [(state.line, state.term, state.commit) for state in states] == [(1, 1, 4), (3, 2, 0)]
