"""The parts of a run that are the same on real and simulated nodes.

    config/    options, their validation, and the plan that is built from them
    driver/    drives clients and faults, and records the history
    steering/  interactive commands during a run
    checking/  turns a recorded run or a history file into a verdict

`harness.execution` combines these parts with a backend.
"""
