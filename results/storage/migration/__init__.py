"""Converts what earlier releases stored to today's formats.

Each kind of file has a module with its `FORMAT` and its steps. A step is a pure function from the JSON values of one
format to those of the next. The readers apply the steps in memory, and no file is ever rewritten.

A step may rename a field, spell out what a release implied, or derive a field from the other records. It never
invents evidence: what a release did not record stays absent, and the code behind it reports that as not recorded.
"""
