"""Turns a user's `Client` class into a system under test."""
