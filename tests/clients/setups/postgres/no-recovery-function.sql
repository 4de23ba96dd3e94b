update pg_proc set proname = 'renamed' where proname = 'pg_is_in_recovery'
