"""Live sessions: a run that a person, or a program, steers while it goes on.

    words.py     what may be said: `kill leader --for 5s`, `cut n1 n2`, `load 500`
    steering.py  does it, in any world, and answers with the evidence
    effects.py   what clients feel, second by second
    wording.py   what happened, in a sentence
    door.py      the Unix socket in the run's folder: words in, answers and events out (docs/guides/live.md)
    visitor.py   who speaks through the door from another process
    watcher.py   looks for contradictions meanwhile; early_judge.py is the process that does
    session.py   such a run as a process of its own, for `raftstorm live`
    screen/      shows it
    virtual/     the same in virtual time, which stands still until somebody lets it go on, and goes back

Everything that steers a run (`raftstorm do`, the screen, the pytest plugin) goes through the door.
"""
