"""Live control of a run in progress. `raftstorm do`, the screen and the pytest fixture all use its control socket.

    control_server.py  the socket in the run directory; control_client.py connects to it
    background_run.py  starts the run behind `raftstorm live`
    online_checker.py  checks the history while it grows
    screen/            the terminal interface
    time_travel/       simulated runs that can be paused, stepped and rewound

The commands themselves are implemented in harness/run/steering.
"""
