from raftstorm.checkers.verdict import Anomaly, Result, Verdict

LIMIT_S = 2.0


class QuickReads:
    name = "quick-reads"

    def check(self, recording, budget):
        first_fault = min((event.index for event in recording.history.nemesis if event.fault), default=float("inf"))
        done = [op for op in recording.history.operations if op.outcome == "ok" and op.returned < first_fault]
        reads = [op for op in done if op.f == "read"]
        slow = [op for op in reads if op.completion.time - op.invoke.time > LIMIT_S * 1e9]
        anomalies = [Anomaly(kind="slow-read", text=f"a slow read of {op.key}", operations=[op.invoked]) for op in slow]
        verdict = Verdict.INVALID if slow else Verdict.VALID if reads else Verdict.UNKNOWN
        return Result(checker=self.name, verdict=verdict, anomalies=anomalies, operations=len(reads))


CHECKER = QuickReads()
