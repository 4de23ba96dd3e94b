"""Text for people: operations, durations, counts and exceptions, and decoding the files that they write."""
