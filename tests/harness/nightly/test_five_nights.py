"""A team's first five nights with the GitHub recipe: green, a regression, its fix, a server that cannot start, and
the regression again."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from contextlib import chdir
from pathlib import Path
from urllib.parse import unquote

import pytest

from tests.harness.backends.compose.conftest import compose_installed  # noqa: F401 (a fixture)
from tests.harness.nightly.repository import git
from tests.harness.nightly.small_server import change, create_compose, create_local
from tests.harness.nightly.workflow import GitHub
from tests.harness.serve.serving import served

CRASH = "raise SystemExit('the setting ' + 'data-dir is missing')"


@pytest.fixture
def repository(tmp_path: Path):
    (tmp_path / "repository").mkdir()
    with chdir(tmp_path / "repository"):
        yield tmp_path / "repository"


@pytest.mark.slow
@pytest.mark.processes
def test_with_a_local_server(repository: Path) -> None:
    create_local()
    five_nights(GitHub(repository.parent / "github", repository, shards=1), "return -1")


@pytest.mark.slow
@pytest.mark.docker
@pytest.mark.usefixtures("compose_installed")
def test_with_compose_and_two_shards(repository: Path, node_image: str) -> None:
    """Only the first shard kills the server, which the regression needs."""
    Path("kill.toml").write_text('[[fault]]\nkind = "kill"\nat = 0.5\nfor = 0.5\nnodes = ["db"]\n')
    create_compose(node_image, nemesis=None, schedule="kill.toml", time_limit=2)
    cell = Path("night.toml").read_text()
    Path("night.toml").write_text(
        cell + cell.replace('"kv"', '"calm"').replace('schedule = "kill.toml"', 'nemesis = "none"')
    )
    git("add", "kill.toml")
    change("Add a second cell")
    five_nights(GitHub(repository.parent / "github", repository, shards=2), "if restarted: return -1")


def five_nights(github: GitHub, bug: str) -> None:
    good = git("rev-parse", "HEAD")
    assert night(github, 0) == ([], [])
    assert "install -r raftstorm-requirements.txt" in (github.folder / "pip.log").read_text()

    commits = [change(f"Change {number}", *(("# READ", bug) if number == 1 else ())) for number in range(8)]
    assert night(github, 1) == ([("NEW", commits[1])], [])
    assert f"{good[:7]}..{commits[-1][:7]} (8 commits)" in github.log
    assert f'first bad commit: {commits[1][:7]} "Change 1" (95% confidence' in github.log
    assert "fails in 5 of 5 runs" in github.job_summary.read_text()
    [issue] = github.issues
    assert issue["open"]
    assert commits[1][:7] in issue["body"]
    assert_artifact_can_be_reviewed(github)

    change("Fix reads", bug, "# READ")
    assert replay_as_printed(github).returncode == 1, "although the clone starts at the fix"
    assert night(github, 0) == ([], ["GONE"])
    assert [each["open"] for each in github.issues] == [False]

    broken = change("Read the settings", "# START", CRASH)
    assert night(github, 1) == ([("NEW", broken)], [])
    assert "server does not start" in github.log
    assert "data-dir is missing" in github.job_summary.read_text()
    assert "data-dir is missing" in assert_artifact_can_be_reviewed(github)[0].read_text()
    assert "data-dir is missing" in replay_as_printed(github).stderr

    change("Repair the settings", CRASH, "# START")
    again = change("Make reads faster", "# READ", bug)
    assert git("rev-parse", "HEAD^{tree}") == git("rev-parse", f"{commits[-1]}^{{tree}}"), "the very same sources"
    assert night(github, 1) == ([("BACK", again)], ["GONE"])
    assert [each["open"] for each in github.issues] == [True, False]
    assert "BACK" in github.issues[0]["body"]


def night(github: GitHub, exit_code: int):
    """Returns the status and first bad commit of each failure, and the status of each absent one."""
    assert github.night() == exit_code, github.log
    print(github.log)
    assert github.job_summary.read_text().count("## raftstorm nightly") == 1
    result = json.loads((result_in(github) / "night.json").read_text())
    found = [(each["word"], each["bisection"] or {}) for each in result["found"]]
    return (
        [(status, step.get("candidates") == 1 and step["confirmed"] and step["bad"]) for status, step in found],
        ["GONE?" if each["more"] else "GONE" for each in result["missing"]],
    )


def result_in(github: GitHub) -> Path:
    [summary] = (github.artifacts / "nightly").glob("results/nights/*/night.json")
    return summary.parent


def assert_artifact_can_be_reviewed(github: GitHub) -> list[Path]:
    """Returns the files to which the nightly page links."""
    result = result_in(github)
    links = [result / unquote(link) for link in re.findall(r'href="([^"]+)"', (result / "index.html").read_text())]
    assert links
    assert all(link.is_file() for link in links)
    with served(result.parent.parent / "runs") as client:
        [failure] = json.loads((result / "night.json").read_text())["found"]
        assert failure["failure"]["kind"] in client.get("/failures/").text
        for path in (f"{failure['runs'][0]}/", *(link.relative_to(result) for link in links)):
            assert client.get(f"/nights/{result.name}/{path}").status == 200, path
    return links


def replay_as_printed(github: GitHub) -> subprocess.CompletedProcess[str]:
    """Follows the job summary in a fresh clone, into which the artifact was unpacked."""
    clone = github.folder / f"laptop-{github.number}"
    git("clone", str(github.repository), str(clone))
    shutil.copytree(github.artifacts / "nightly", clone, dirs_exist_ok=True)
    [steps] = re.findall(r"Replay after `(.*)`:\n\n```sh\n(.*)\n```", github.job_summary.read_text())
    return subprocess.run(
        " && ".join(steps), shell=True, cwd=clone, env=github.environment, capture_output=True, text=True
    )
