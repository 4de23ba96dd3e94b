"""Formats the model and the analysis for the terminal, HTML and JUnit. A view derives no facts of its own."""
