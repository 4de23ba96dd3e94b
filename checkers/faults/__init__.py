"""What a history records about faults: their effects, their outcomes, and the crash points of a faulty disk."""
