"""Checkers for the findings that no built-in checker counts as an anomaly."""

import re

from raftstorm.checkers.verdict import Anomaly, Result, Verdict


class Check:
    def __init__(self, name, find):
        self.name, self.find = name, find

    def check(self, recording, budget):
        texts = [f"{node} {text}" for node in recording.logs for text in self.find(recording, node)]
        anomalies = [Anomaly(kind=self.name, text=text) for text in texts]
        verdict = Verdict.INVALID if anomalies else Verdict.VALID if recording.logs else Verdict.UNKNOWN
        return Result(checker=self.name, verdict=verdict, anomalies=anomalies, operations=len(recording.logs))


def find_etcd_panics_after_removal(recording, node):
    for process in recording.logs[node].split('"starting an etcd server"'):
        after_removal = process.partition("data-dir used by this member must be removed")[2]
        if panic := re.search(r"^panic: .*", after_removal, re.MULTILINE):
            yield f"logged after its removal: {panic[0]}"


def find_reused_etcd_ids(recording, node):
    # A member that has data logs "restarting" instead.
    ids = re.findall(r'"starting local member","local-member-id":"(\w+)"', recording.logs[node])
    for member in sorted(set(ids)):
        if ids.count(member) > 1:
            yield f"started with an empty disk under the id {member}, which its predecessor had"


def find_zookeeper_digest_mismatches(recording, node):
    if mismatch := re.search("First digest mismatch.*", recording.logs[node]):
        yield f"logged: {mismatch[0]}"


DIGEST_MISMATCH = Check("digest-mismatch", find_zookeeper_digest_mismatches)
REMOVED_PANIC = Check("panic-after-removal", find_etcd_panics_after_removal)
REUSED_ID = Check("reused-member-id", find_reused_etcd_ids)
