"""The page that compares two runs: the rows of `raftstorm compare` and a shared timeline."""

from __future__ import annotations

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from raftstorm.harness.serve.rendering import render
from raftstorm.harness.serve.run_store import RunStore
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.views.compare import compare, load_compared_run


def compare_page(request: Request) -> Response:
    one, other = (load_compared_run(folder) for folder in _selected_runs(request))
    locations = request.query_params.getlist("run")
    return render(request, "compare.html.j2", sides=(one, other), locations=locations, parts=compare(one, other))


def timelines(request: Request) -> Response:
    """Returns both timelines as JSON. The page loads them separately because they require the full histories."""
    from raftstorm.results.views.compare.timeline import timeline_data

    data = [timeline_data(folder.path) for folder in _selected_runs(request)]
    return Response(msgspec.json.encode(data), media_type="application/json")


def _selected_runs(request: Request) -> tuple[RunFolder, RunFolder]:
    store: RunStore = request.app.state.store
    locations = request.query_params.getlist("run")
    if len(locations) != 2:
        raise StoreError("Select exactly two runs to compare.")
    return store.locate(locations[0]), store.locate(locations[1])
