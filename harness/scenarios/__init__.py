"""Steers a Raft cluster into the situations that the paper warns of, or that have broken real libraries.

A scenario is an async function of a `Stage`, which has the verbs. It gives the nodes their parts as it goes, and waits
for what they report. Ours are in families/, and use only what `raftstorm.scenarios` exports, as those of users do.

A scenario never decides that a server is wrong. Only the invariants and the history do, so wherever correct servers
differ, it may at worst fail to be reached. It passes only if the polls show that its rule could have failed, which it
states beside its steps with `stage.require`.

    catalog     lists our scenarios in the order in which they are played
    player      plays each one on a running cluster, repeats it as `attempts` says, and checks it
    stage/      has the verbs
    cluster     has what the verbs and the player share: polls (`observer`), `faults`, `links` and `requests`
    progress    requires that a connected majority serves, and that all nodes catch up afterwards

To add one, write it in its family, list it in catalog.py and in docs/reference/scenarios.md, and give it its mistakes
in tests/harness/scenarios/matrix.py.
"""
