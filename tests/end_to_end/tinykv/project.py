"""Writes tinykv into a directory, with any of its bugs."""

from pathlib import Path

HERE = Path(__file__).parent
BUGS = {
    # A received snapshot is stored, but not loaded. By default, a run is too short for any snapshot.
    "snapshot-not-loaded": (
        'self.state, self.applied = dict(snapshot["state"]), snapshot["index"]',
        'self.applied = snapshot["index"]',
    ),
    # The file is overwritten in place. That shows only if the server crashes while it saves a term or a vote.
    "vote-overwritten": ('replace_file(DATA / "meta", ', 'write_file(DATA / "meta", '),
    "append-not-synced": ("os.fsync(file.fileno())", 'mode == "wb" and os.fsync(file.fileno())'),
    "replacement-not-synced": ("os.fsync(file.fileno())", 'mode != "wb" and os.fsync(file.fileno())'),
}


def write_project(directory, image, *bugs):
    """`image` must have python3."""
    server = (HERE / "server.py").read_text()
    for bug in bugs:
        assert server.count(BUGS[bug][0]) == 1
        server = server.replace(*BUGS[bug])
    (directory / "server.py").write_text(server)
    (directory / "compose.yaml").write_text((HERE / "compose.yaml").read_text().replace("IMAGE", image))
    (directory / "system.py").write_text((HERE / "system.py").read_text())
    (directory / "raftstorm.toml").write_text('compose = "compose.yaml"\nsystem = "system.py"\n')
