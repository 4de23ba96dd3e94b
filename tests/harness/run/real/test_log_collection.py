"""The logs that a run keeps."""

import asyncio
import threading
from pathlib import Path
from types import SimpleNamespace

from raftstorm.harness.backends.control.local import LocalControl
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.layout import under
from raftstorm.harness.run.real.log_collection import CLIENT_LOG, capture_client_log, collect_logs
from raftstorm.results.storage.store import RunFolder


def test_the_log_of_a_faulty_disk_is_kept_if_it_has_content(tmp_path):
    nodes = [Node(name, "", 0, "", LocalControl(name, {}), under(str(tmp_path / name))) for name in ("n1", "n2", "n3")]
    for node, text in zip(nodes, ("Traceback", ""), strict=False):
        Path(node.layout.logs).mkdir(parents=True)
        Path(node.layout.logs, "disk.log").write_text(text)
    cluster = SimpleNamespace(nodes=nodes, container_logs=lambda: asyncio.sleep(0, {}))
    asyncio.run(collect_logs(cluster, SimpleNamespace(log_files=lambda node: {}), RunFolder(tmp_path / "run")))
    kept = {path.parent.name: path.read_text() for path in tmp_path.glob("run/nodes/*/disk.log")}
    assert kept == {"n1": "Traceback"}


def test_the_traceback_of_a_background_thread_stays_off_the_terminal(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(threading, "excepthook", threading.__excepthook__)
    with capture_client_log(tmp_path):
        thread = threading.Thread(target=int, args=["a torn response"], daemon=True)
        thread.start()
        thread.join()
    assert "a torn response" in (tmp_path / CLIENT_LOG).read_text()
    assert not capsys.readouterr().err
