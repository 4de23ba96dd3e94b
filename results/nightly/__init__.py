"""Reads nightly results, compares them with earlier ones, and writes the summaries.

journal_entry.py, reader.py  the stored formats
comparison.py                classifies failures as new, known or gone, using failure_period.py and regressions.py
history.py                   results and trends per cell and per failure
outputs.py                   writes the text, Markdown, HTML, JUnit and JSON summaries, and the CI artifacts
"""
