"""Searches released job queues for their known bugs, with one uninformed search per case, and prints a table.

    python -m benchmarks.job_queues WORK [CASE ...] [--controls] [--minutes 5] [--seed 1]

cases.toml lists the cases. Each is the same small application with another library, which pip installs from PyPI. It
needs Docker and Python 3.11, the version in the image. WORK/CASE is an ordinary test, with the search's output in
search.log. The exit code is 1 if a bug is missed or a control fails.
"""

import argparse
import json
import shutil
import subprocess
import sys
import time
import tomllib
from pathlib import Path

from tabulate import tabulate

HERE = Path(__file__).parent
CONTROL = "-control"


def read_cases() -> dict[str, dict]:
    """Returns each case with its library's defaults. A control is its case with a few changes."""
    table = tomllib.loads((HERE / "cases.toml").read_text())
    cases = {}
    for name, own in table["case"].items():
        cases[name] = case = table["library"][own["library"]] | own
        if "control" in case:
            cases[name + CONTROL] = case | case.pop("control") | {"report": ""}
    return cases


def prepare(name: str, case: dict, folder: Path) -> None:
    """Writes the test, and builds its image in advance, so that the time of the search leaves that out."""
    shutil.copytree(HERE / "app", folder / "app", dirs_exist_ok=True)
    for file in ("docker-compose.yml", f"{case['store']}.yml", "system.py"):
        shutil.copy(HERE / file, folder)
    packages, installed = folder / "app/packages", folder / "installed.txt"
    if not installed.exists() or installed.read_text() != case["packages"]:
        shutil.rmtree(packages, ignore_errors=True)
        install = [sys.executable, "-m", "pip", "install", "--quiet", "--target", str(packages)]
        subprocess.run([*install, *case["packages"].split()], check=True)
        installed.write_text(case["packages"])
    variables = {"CASE": name, "LIBRARY": case["library"], "WORKER": case["worker"]} | case.get("variables", {})
    (folder / ".env").write_text("".join(f"{variable}={value}\n" for variable, value in variables.items()))
    arguments = [f"--build-arg={name}" for name in ("BASE", f"LIBRARY={case['library']}")]
    subprocess.run(["docker", "build", "--quiet", *arguments, folder / "app"], check=True, stdout=subprocess.DEVNULL)
    options = {
        "compose": "docker-compose.yml",
        "compose-override": [f"{case['store']}.yml"],
        "system": "system.py",
        "services": ["api:8000", "worker", case["store"]],
        "nemesis": case["faults"],
        "rate": 40,
        "param": [f"convergence_timeout_s={case['limit_s']}"],
    }
    (folder / "raftstorm.toml").write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in options.items()))


def search(folder: Path, options: list[str]) -> tuple[dict, float]:
    command = [sys.executable, "-m", "raftstorm", "explore", "raftstorm.toml", "--json", *options]
    command += ["--results", f"results/explore-{time.time_ns()}"]  # without the reproducers of earlier searches
    began = time.monotonic()
    with (folder / "search.log").open("w") as log:
        output = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, stderr=log, check=False).stdout
    return json.loads(output or "{}"), time.monotonic() - began


def main() -> int:
    cases = read_cases()
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("work", type=Path)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"any of {', '.join(cases)}")
    parser.add_argument("--controls", action="store_true", help="also search the control of each case")
    parser.add_argument("--minutes", default="5")
    parser.add_argument("--seed", default="1")
    given, further = parser.parse_known_intermixed_args()
    names = given.cases or [name for name, case in cases.items() if case.get("report")]
    if unknown := [name for name in names if name not in cases]:
        parser.error(f"there is no case {unknown[0]}")
    if given.controls:
        names += [name + CONTROL for name in names if name + CONTROL in cases]
    rows, surprises = [], 0
    for name in names:
        print(f"searching {name}", file=sys.stderr)
        prepare(name, cases[name], given.work / name)
        result, seconds = search(given.work / name, ["--minutes", given.minutes, "--seed", given.seed, *further])
        verdict = result.get("verdict", "could not run")
        titles = "; ".join(bug["title"] for bug in result.get("bugs", ()))
        rows.append([name, cases[name].get("report", ""), verdict, result.get("runs"), round(seconds), titles])
        surprises += verdict != ("invalid" if cases[name].get("report") else "valid")
    print(tabulate(rows, ["case", "report", "verdict", "runs", "seconds", "failures"]))
    return int(surprises > 0)


if __name__ == "__main__":
    sys.exit(main())
