"""Measures which share of mechanical mutants of the bundled node the default search detects."""
