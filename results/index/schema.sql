-- anomaly_text and run_text hold lowercase search text, under the row ids of failures and runs.
BEGIN;
CREATE TABLE runs (
    id INTEGER PRIMARY KEY,
    changed_ns INTEGER NOT NULL,
    entry TEXT NOT NULL,
    name TEXT NOT NULL UNIQUE,
    created TEXT, verdict TEXT, system TEXT, workloads TEXT, backend TEXT, seed INTEGER, commit_id TEXT, cause TEXT,
    routine TEXT
);
CREATE INDEX runs_by_time ON runs (created, seed, name);
CREATE TABLE failures (
    id INTEGER PRIMARY KEY,
    run INTEGER NOT NULL,
    kind TEXT NOT NULL,
    rule TEXT NOT NULL
);
CREATE INDEX failures_by_run ON failures (run);
{anomaly_text};
{run_text};
COMMIT;
