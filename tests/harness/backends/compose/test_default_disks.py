"""A service that does not start on the faulty disk still gets its run."""

import json
from pathlib import Path

import pytest

from raftstorm.harness.backends.docker import fuse_check
from tests.end_to_end.processes import run
from tests.harness.systems.custom import dictionary

pytestmark = [
    pytest.mark.docker,
    pytest.mark.usefixtures("compose_installed"),
    pytest.mark.skipif(fuse_check.is_missing(), reason=fuse_check.MISSING),
]
REFUSAL = "assert ' /data fuse ' not in open('/proc/mounts').read(), 'unsupported file system'\n"


def test_a_service_that_refuses_the_faulty_disk_starts_again_without_it(tmp_path, node_image):
    command = ["python3", "-c", REFUSAL + dictionary.SERVER.replace("127.0.0.1", "0.0.0.0"), "8080"]
    service = {"image": node_image, "command": command, "expose": [8080], "volumes": ["/data"]}
    (tmp_path / "compose.yml").write_text(json.dumps({"services": {"db": service}}))
    (tmp_path / "system.py").write_text(Path(dictionary.__file__).read_text().partition("class Dictionary(")[0])
    options = ("--compose=compose.yml", "--system=system.py", "--nemesis=none", "--final-restart", "--time-limit=1")
    _, _, errors = run(tmp_path, "run", *options)
    stored = json.loads((tmp_path / "results/runs/latest/run.json").read_text())
    [reason] = stored["omitted_faults"]
    assert "unsupported file system" in reason, errors
    assert {"name": "reads after restart", "done": True} in stored["steps"]
