"""The pages of finished runs: one run's report with its comments, and the comparison of two runs.

The report may come from any machine, so it is sandboxed: its scripts run, but cannot reach our pages, cookies or the
network. An injected script (static/bridge.js) keeps the report's view and the page's URL in sync.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import cache
from typing import Final

import msgspec
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response

from raftstorm.harness.serve import request_params
from raftstorm.harness.serve.rendering import HERE, render
from raftstorm.harness.serve.run_store import NotFound, RunStore, is_running, read_file
from raftstorm.results.index.entry import read_entry
from raftstorm.results.storage.comments import add_comment, read_comments
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import PARTS, RunFolder
from raftstorm.results.views.compare import compare, load_compared_run

REPORT_POLICY: Final = (
    "sandbox allow-scripts allow-popups allow-downloads; default-src 'none'; script-src 'unsafe-inline'; "
    "style-src 'unsafe-inline'; img-src data: blob:; font-src data:; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'self'"
)
HEAD: Final = b"<head>"
HEAD_SEARCH_BYTES: Final = 4096


def requested_run(request: Request) -> RunFolder:
    """Returns the run named in the URL. Raises NotFound."""
    store: RunStore = request.app.state.store
    name, nightly = request.path_params["run"], request.path_params.get("night")
    if "search" in request.path_params:
        return store.search_run(request.path_params["search"], name)
    if "list" in request.path_params:
        return store.part(request.path_params["list"], name)
    return store.run(name) if nightly is None else store.nightly_run(nightly, request.path_params["directory"], name)


def finished_run(request: Request) -> Response:
    run = requested_run(request)
    if run.name != request.path_params["run"]:  # latest
        return RedirectResponse(f"../{run.name}/", 302)
    return _page(request, run, "run.html.j2")


def comments(request: Request) -> Response:
    """Returns only the comments, for the page's periodic refresh."""
    return _page(request, requested_run(request), "comments.html.j2")


async def post_comment(request: Request) -> Response:
    fields = await request_params.read_form(request)
    pin = request_params.parse_pin(fields)
    run = requested_run(request)
    add_comment(run.path, fields.get("text", ""), by=fields.get("by", ""), **pin._asdict())
    with suppress(OSError):
        os.utime(run.whole.path)  # the index has the comments of a list's parts, but watches only the list's directory
    return RedirectResponse("comments" if "part" in fields else "./", 303)


def _page(request: Request, run: RunFolder, template: str) -> Response:
    pinned_comments = [(one, request_params.pin_fragment(one)) for one in read_comments(run.path)]
    parents = [request.path_params[name] for name in ("night", "directory") if name in request.path_params]
    if "search" in request.path_params:
        parents = ["", request.path_params["search"]]
    if "list" in request.path_params:
        parents = [run.whole.name, PARTS]
    return render(
        request,
        template,
        run=read_entry(run).entry,
        pinned_comments=pinned_comments,
        commented_parts=[part.name for part in run.parts() if read_comments(part.path)],
        location="/".join([*parents, run.name]),
    )


def report(request: Request) -> Response:
    """Serves the stored report, or renders one if the run has none yet."""
    run = requested_run(request)
    stored = None if is_running(run) else read_file(run.path, run.report_path.name)
    page = stored or _render_report(run)
    before, head, rest = page[:HEAD_SEARCH_BYTES].partition(HEAD)
    html = b"".join([before, head, _bridge(), rest, page[HEAD_SEARCH_BYTES:]]) if head else page
    return HTMLResponse(html, headers={"Content-Security-Policy": REPORT_POLICY})


def log(request: Request) -> Response:
    """Serves a node's log, which is all there is to see of a run whose servers did not start."""
    text = read_file(requested_run(request).path, "nodes/{node}/{name}.log".format_map(request.path_params))
    if text is None:
        raise NotFound("This run has no such log.")
    return Response(text, media_type="text/plain", headers={"X-Content-Type-Options": "nosniff"})


def _render_report(run: RunFolder) -> bytes:
    from raftstorm.results.views.report.page import page_of  # slow to import, and rarely needed

    try:
        return page_of(run, is_running=is_running(run)).encode("utf-8", "replace")
    except OSError as error:  # the run is being copied or removed
        raise StoreError(f"The run {run.name} cannot be read: {error.strerror}.") from error


@cache
def _bridge() -> bytes:
    """Returns the script that connects the embedded report to the page around it.

    It must precede the report's own security policy, which would block it."""
    return b"<script>" + (HERE / "static" / "bridge.js").read_bytes() + b"</script>"


# The page that compares two runs: the rows of `raftstorm compare` and a shared timeline.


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
