"""What a run tested, and the gaps that keep it from being valid. Start with evidence.py."""
