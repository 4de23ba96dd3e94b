"""Conclusions from the model and the verdict: causes, failure signatures and metrics."""
