"""Nights: what became of many runs, and what is new about it.

record.py, journal.py   a line for each run that has ended, written and read
news.py                 what is new, in comparison with earlier nights; it rests on
absence.py                  whether a failure is gone, or did not come up by chance
slower.py                   whether something has become slower
expected.py, versions.py    which failures are no reason to be red; whether the sources have changed
tell.py                 tells of it; it rests on
morning.py                  the text that one reads in the morning
page.py, junit.py           the same for browsers and CI systems
failing.py                  folders of failing runs, small enough for an artefact
"""
