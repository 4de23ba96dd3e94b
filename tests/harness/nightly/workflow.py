"""Executes the GitHub recipe on this machine. Its shell steps really run; the actions, pip and gh are stand-ins."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import yaml

from tests.paths import ROOT

RECIPES = ROOT / "docs/examples/ci"
ISSUE_TOOL = '''
"""The `issue` commands of gh and glab, on a JSON file. Unknown flags are errors."""
import argparse, json, os, pathlib, sys
FLAGS = {
    "gh": {"list": "state search json jq", "create": "title body", "comment": "body", "reopen": "", "close": "comment"},
    "glab": {
        "list": "all! in search output-format", "create": "yes! title description",
        "note": "message", "reopen": "", "close": "",
    },
}
tool, (noun, verb, *rest) = pathlib.Path(sys.argv[0]).name, sys.argv[1:]
parser = argparse.ArgumentParser(allow_abbrev=False)
for flag in FLAGS[tool][verb].split():
    parser.add_argument("--" + flag.rstrip("!"), action="store_true" if flag.endswith("!") else "store")
if verb not in ("list", "create"):
    parser.add_argument("number", type=int)
given = vars(parser.parse_args(rest))
assert noun == "issue" and os.environ["GH_TOKEN" if tool == "gh" else "GITLAB_TOKEN"]
file = pathlib.Path(os.environ["ISSUES"])
issues, body = json.loads(file.read_text()), given.get("body") or given.get("description") or given.get("message")
if verb == "list":
    every = given.get("all") or given.get("state") == "all"
    words = given["search"].removesuffix(" in:title").strip('"')
    print(*[n for n, each in enumerate(issues, 1) if words in each["title"] and (every or each["open"])][:1])
elif verb == "create":
    issues.append({"title": given["title"], "body": body, "open": True})
else:
    issue = issues[given["number"] - 1]
    issue["body"] += os.linesep + (body or "")
    issue.update(open={"reopen": True, "close": False}.get(verb, issue["open"]))
file.write_text(json.dumps(issues))
'''


def install_tools(folder: Path) -> dict[str, str]:
    """Returns an environment with raftstorm, a pip that only logs, and issue trackers that use issues.json."""
    (folder / "bin").mkdir(parents=True)
    (folder / "issues.json").write_text("[]")
    programs = {
        "raftstorm": f'#!/bin/sh\nexec "{sys.executable}" -m raftstorm "$@"\n',
        "pip": f'#!/bin/sh\necho "$@" >> "{folder}/pip.log"\n',
        **dict.fromkeys(("gh", "glab"), f"#!{sys.executable}{ISSUE_TOOL}"),
    }
    for name, text in programs.items():
        (folder / "bin" / name).write_text(text)
        (folder / "bin" / name).chmod(0o755)
    path = f"{folder}/bin:{os.environ['PATH']}"
    return {**os.environ, "PATH": path, "PYTHONPATH": str(ROOT), "ISSUES": str(folder / "issues.json")}


class GitHub:
    """Every job gets a fresh clone, and sees earlier jobs only through the cache and the artifacts."""

    def __init__(self, folder: Path, repository: Path, shards: int) -> None:
        self.folder, self.repository, self.shards = folder, repository, shards
        self.recipe = yaml.safe_load((RECIPES / "github-actions.yml").read_text())
        self.environment = install_tools(folder)
        self.number = 0
        self.cache = None
        self.log = ""

    @property
    def artifacts(self) -> Path:
        return self.folder / f"artifacts-{self.number}"

    @property
    def issues(self):
        return json.loads((self.folder / "issues.json").read_text())

    @property
    def job_summary(self) -> Path:
        return self.folder / f"summary-{self.number}.md"

    def night(self) -> int:
        """Runs the workflow, and returns the exit code of the step that failed, or 0."""
        self.number, self.log = self.number + 1, ""
        test, report = self.recipe["jobs"].values()
        for shard in range(1, self.shards + 1):
            assert self._job(test, shard) == 0, self.log
        return self._job(report, 0)

    def _job(self, job, shard: int) -> int:
        workspace, code = self.folder / f"job-{self.number}-{shard}", 0
        context = {"matrix.shard": shard, "strategy.job-total": self.shards, "vars.RAFTSTORM_PACKAGE": "raftstorm"}
        context |= {"github.run_id": self.number, "github.run_attempt": 1, "github.token": "token"}
        context |= {"github.repository": "team/kv", "github.server_url": "https://github.example"}
        context |= {f"env.{name}": value for name, value in self.recipe["env"].items()}

        def expand(values):
            def lookup(match):
                return str(context[match[1]])

            return {name: re.sub(r"\$\{\{ (\S+) }}", lookup, str(value)) for name, value in values.items()}

        for step in job["steps"]:
            if code and "if" not in step:
                continue
            if "uses" in step:
                self._action(step["uses"].partition("@")[0], expand(step.get("with", {})), workspace)
                continue
            environment = self.environment | expand(self.recipe["env"] | step.get("env", {}))
            environment |= {"GITHUB_RUN_NUMBER": str(self.number), "GITHUB_STEP_SUMMARY": str(self.job_summary)}
            done = subprocess.run(
                ["bash", "-e", "-c", step["run"]], cwd=workspace, env=environment, capture_output=True, text=True
            )
            self.log += done.stderr + done.stdout
            assert not (code and done.returncode), self.log
            code = code or done.returncode
        shutil.rmtree(workspace)
        return code

    def _action(self, name: str, inputs, workspace: Path) -> None:
        if name == "actions/checkout":
            depth = [] if inputs.get("fetch-depth") == "0" else ["--depth", "1"]
            subprocess.run(["git", "clone", "--quiet", *depth, self.repository.as_uri(), workspace], check=True)
        elif name == "actions/cache/restore":
            if self.cache:
                shutil.copytree(self.cache, workspace, dirs_exist_ok=True)
        elif name == "actions/cache/save":
            self.cache = _collect(workspace, inputs["path"], self.folder / inputs["key"])
        elif name == "actions/upload-artifact":
            _collect(workspace, inputs["path"], self.artifacts / inputs["name"])
        elif name == "actions/download-artifact":
            for artifact in self.artifacts.glob(inputs["pattern"]):
                shutil.copytree(artifact, workspace / inputs["path"] / artifact.name)
        else:
            assert name == "actions/setup-python"


def _collect(workspace: Path, patterns: str, target: Path) -> Path:
    for path in (path for pattern in patterns.split() for path in workspace.glob(pattern)):
        for file in filter(Path.is_file, (path, *path.rglob("*"))):
            (target / file.relative_to(workspace)).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, target / file.relative_to(workspace))
    return target
