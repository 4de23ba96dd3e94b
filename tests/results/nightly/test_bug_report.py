"""The Markdown that a maintainer gets."""

import random
import re
import shutil

import msgspec
import pytest
from markdown_it import MarkdownIt

from raftstorm.checkers.events import LOAD, NEMESIS, Event, EventType
from raftstorm.checkers.servers.node_logs import DECLARED
from raftstorm.results.analysis.cause.preceding_faults import with_circumstances
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.bug_report import escape, stored_bug_report, write_bug_report
from raftstorm.results.nightly.journal_entry import CellRun, Revision
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.storage import masking
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.copy_box import copy_box
from tests.results.cause.short_runs import anomaly, hit, op, run, with_result
from tests.results.cause.story import MS

POWER = with_result(hit("power", 4000, 5000, "n1"), evidence={"n1": {"files": [{"path": "wal", "lost_bytes": 9}]}})
EVENTS = [op(1000, "write", 3), op(2000, "write", None), POWER, op(6000, "read", 3), hit("pause", 9000, 9500, "n2")]


@pytest.fixture
def report(tmp_path):
    def write(kind="stale-read", param="sync=true", loads=(), cold_data=None, **details):
        evidence = run(
            *EVENTS,
            *loads,
            options={"param": [param], "system": "system.py", "compose": "compose.yml", "rate": 30.0},
            images={"n1": {"name": "store:1.2", "id": "sha256:abc"}},
            cold_data=cold_data,
            shrunk="power off n1, once: fails in 4 of 5 runs",
            failure_rate="fails in 4 of 5 runs",
        )
        found = anomaly(kind, () if details else evidence.operations, **details)
        verdict = msgspec.to_builtins({"verdict": "invalid", "anomalies": [found]})
        verdict = with_circumstances(with_causes(verdict, evidence), evidence)
        events = [*evidence.nemesis, *(each for op in evidence.operations for each in (op.invoke, op.completion))]
        folder = RunFolder(tmp_path)
        folder.history_path.write_bytes(msgspec.json.Encoder().encode_lines(sorted(events, key=lambda e: e.index)))
        folder.save_run(evidence.info.content)
        folder.save_verdict(verdict)
        (tmp_path / "reproducer.toml").write_text(f'param = ["{param}"]')
        write_bug_report(folder, failure_groups(RunInfo(), decode_verdict(verdict))[0].primary)
        return stored_bug_report(tmp_path)

    return write


def test_a_report_says_what_is_broken_and_how_to_provoke_it(report):
    title, *parts = re.split(r"^## (.*)\n", report(), flags=re.M)
    sections = dict(zip(parts[::2], parts[1::2], strict=True))
    assert "Deleted value returned after a power failure" in title
    for section, phrases in {
        "Setup": ["store:1.2", "sync=true"],
        "Steps": ["2. Keep sending requests (delete, read, write)", "3. At 4.0 s, cut the power of n1", "fsync"],
        "Expected behaviour": ["is not undone"],
        "Observed behaviour": ["acknowledged write 3", "acknowledged delete", "lost in wal", "returned 3"],
        "Reproducing it": ["fails in 4 of 5 runs", "compose.yml", "system.py", "raftstorm run reproducer.toml"],
    }.items():
        assert [phrase for phrase in phrases if phrase not in sections[section]] == []
    assert "freeze" not in sections["Steps"], "that fault came after the failure"


def test_the_steps_have_the_pauses_of_the_load_around_their_faults(report):
    loads = [
        Event(index=0, time=time * MS, process=NEMESIS, type=EventType.OK, f=LOAD, value={"per_second": rate})
        for time, rate in {1200: 0, 1500: 30, 3000: 0, 5500: 30}.items()
    ]
    assert "3. At 3.0 s, pause the requests until 5.5 s.\n4. At 4.0 s, cut the power" in report(loads=loads)


def test_a_failed_comparison_is_not_among_the_errors(report):
    (first, rejected), (second, failed) = (op(at, "write", at, outcome="fail") for at in (2500, 2600))
    replace = msgspec.structs.replace
    text = report(loads=[[first, replace(rejected, error="mismatch")], [second, replace(failed, error="disk full")]])
    assert ("mismatch" in text, "disk full" in text) == (False, True)


def test_log_text_stays_text(report):
    markup = "<img src=x> ![a](http://example.invalid) **b**"
    text = report(
        "node-failed", markup, node="n1", time=7000 * MS, site="x", error=markup, log=[markup, "```", markup + "!"]
    )
    html = MarkdownIt().render(text)
    assert "```\n&lt;img src=x&gt;" in html
    assert not re.search("<img|<a |<strong", html + copy_box("Report", text))


@pytest.mark.parametrize("seed", range(20))
def test_whatever_github_would_link_or_format_is_in_a_code_span(seed):
    pieces = ["@user", "#1", "www.a.invalid", "GH-1", "`", "``", "*", "_", "<b>", "[a](b)", "\\", " ", " ", "word"]
    text = "text " + "".join(random.Random(seed).choices(pieces, k=12))
    tokens = MarkdownIt().parseInline(escape(text))[0].children
    assert "".join(token.content for token in tokens).split() == text.split()
    assert not any(re.search(r"[@#]|www|\bGH-", token.content) for token in tokens if token.type != "code_inline")


@pytest.mark.parametrize(
    ("text", "masked"),
    [
        ("DB_PASSWORD='a b' server --requirepass abc -v", "DB_PASSWORD='*' server --requirepass * -v"),
        ("user app on >abc ~*\nuser other on >$PASSWORD", "user app on >* ~*\nuser other on >$PASSWORD"),
        ("server --user app on '>a b' >/data/log", "server --user app on '>*' >/data/log"),
        ('["--user", "app", "on", ">abc", "+@all"]', '["--user", "app", "on", ">*", "+@all"]'),
        ("rootpw abc\nsync rid=1 credentials=abc", "rootpw *\nsync rid=1 credentials=*"),
        ('{"url":"db://me:abc@host","token":"abc"}', '{"url":"db://me:*@host","token":"*"}'),
        ('param = ["password=abc", "use_auth=true"]', 'param = ["password=*", "use_auth=true"]'),
        ('param = ["password=", "token=abc"]', 'param = ["password=", "token=*"]'),
        ("password: ${PASSWORD}\ntimeout 5", "password: ${PASSWORD}\ntimeout 5"),
    ],
)
def test_settings_are_masked_by_their_names(text, masked):
    assert re.sub(r"\[masked \w+]", "*", masking.mask_settings(text)) == masked


@pytest.mark.parametrize(
    "text",
    [
        'connect(f"host={host} user=a password=*", timeout=3)',
        'connect(password=os.environ.get("DB_PASSWORD", "*"))',
        'options["password"] = f"*"',
        'password: str = "*"',
        'login(password=b"*")',
        'get(url, auth=("admin", "*"))',
        '{"Authorization": "Bearer *"}',
        "<password>*</password>",
        "CREATE USER r WITH PASSWORD '*';",
        "sentinel auth-pass mymaster *",
        "root:*@tcp(db)/x",
        'connect("db", password=self.password, header=f"Bearer {token}")',
    ],
)
def test_the_usual_forms_of_a_password_are_masked(text):
    assert re.sub(r"\[masked \w+]", "*", masking.mask_settings(text.replace("*", "abc"), is_code=True)) == text


@pytest.mark.parametrize(
    "value", ["a b c", ">-\n  a\n\n  b", "\n  a", "&admin a", '"a\\"b"', "${IT:-a}", "'$Abc'", "a \\\nb"]
)
@pytest.mark.parametrize("name", ["password: ", "password\t= ", "# requirepass ", "accessKey => "])
def test_the_whole_value_of_a_setting_in_a_file_is_masked(name, value):
    masked = masking.mask_settings(f"port 1\n{name}{value}\nsync yes", {})
    assert re.sub(r"\[masked \w+]", "*", masked) == f"port 1\n{name}*\nsync yes"


def test_a_password_of_the_servers_is_masked_in_the_clients_code():
    found = {}
    masking.mask_settings("rootpw abc", found)
    assert masking.mask_settings('bind("abc", token=abc)', found, is_code=True) == 'bind("[masked rootpw]", token=abc)'


def test_the_steps_of_a_crash_end_with_it(report):
    text = report("node-failed", node="n1", time=7000 * MS, site="x", error="x")
    assert "4. At 7.0 s, n1 fails.\n\n" in text


def test_a_logged_failure_is_not_taken_for_a_crash(report):
    text = report("node-failed", node="n1", line=3, pattern=DECLARED)
    assert "The server logs no line" in text
    assert "keeps running" not in text


def test_secrets_stay_masked(report, monkeypatch):
    secrets = masking.Secrets()
    secrets.add("DB_PASSWORD", "s3cret_and*long")
    monkeypatch.setattr(masking, "known_secrets", lambda: secrets)
    text = report(param="password=s3cret_and*long")
    assert "masked DB" in text
    assert "s3cret" not in text


def test_a_link_in_place_of_a_report_is_not_followed(tmp_path):
    (tmp_path / "private").write_text("private")
    (tmp_path / "bug-report.md").symlink_to(tmp_path / "private")
    assert stored_bug_report(tmp_path) == ""


def test_a_night_has_the_same_report_in_its_issue_and_on_its_page(report, tmp_path, tmp_path_factory):
    text, night = report(), tmp_path_factory.mktemp("night")
    shutil.copytree(tmp_path, night / "runs" / "it")
    [group] = failure_groups(RunInfo(), RunFolder(tmp_path).stored_verdict())
    failure = msgspec.structs.replace(group.primary, trigger="power failure")
    entry = CellRun(
        cell="c",
        number=0,
        seed=0,
        backend="docker",
        outcome=Outcome.INVALID,
        tested=Revision(),
        failures=(msgspec.structs.replace(group.evidence[0], failure=failure, suspected=True),),
        circumstances=((failure, failure.trigger),),
        run="runs/it",
    )
    assert "\nWrong data, trigger not established\n" in write_outputs(NightlyResult(night, (entry,)), [], [])
    [issue] = (night / "issues" / "open").iterdir()
    assert text.partition("\n")[2] in issue.read_text()
    assert copy_box("Bug report in Markdown", text) in (night / "index.html").read_text()


def test_the_steps_have_the_cold_data_and_maintenance_that_was_still_running(report):
    reindex = with_result(hit("reindex", 5500, 8100, "n1", effects=[]), time=8000 * MS)
    text = report(loads=[reindex], cold_data={"first": [{"part": "the table t", "expected": 5000}]})
    assert re.search(r"2\. Load cold data.* 5,000 entries", text)
    assert re.search(r"\d\. At 5\.5 s, .*reindex", text)


def test_punctuation_stays_outside_a_code_span():
    assert escape("read as [], then as [7]: T2") == "read as `[]`, then as `[7]`: T2"
