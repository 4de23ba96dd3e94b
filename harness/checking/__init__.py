"""Runs the checkers on a recorded run or a history file and builds the verdict."""
