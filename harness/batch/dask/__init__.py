"""A night whose runs are made by the workers of a Dask cluster. The journal stays with the machine that began it.

    cluster.py  this machine's side: which workers there are, and a run to one of them and back
    worker.py   a worker's side: what it can do, and how it makes a run
    parcel.py   what goes from one to the other: a run with the files that it names, and its folder
    sources.py  whether both have the same raftstorm

Workers import all but cluster.py.
"""
