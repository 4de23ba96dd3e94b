"""Tests `mcas`, a compare-and-set of several keys that a team has added to its copy of the bundled node."""

from raftstorm.client import NodeWorkload, operation


def pair(rng):
    return [rng.choice([None, 1]), rng.choice([None, 1])]


class Mcas(NodeWorkload):
    class model:
        initial = (None, None)

        def step(self, state, op):
            if op.f == "read":
                return op.output == list(state), state
            matches = op.input["expected"] == list(state)
            return op.output == matches, tuple(op.input["new"]) if matches else state

    @operation(expected=pair, new=pair)
    async def mcas(self, key, expected, new):
        response = await self.request("mcas", keys=[f"{key}.a", f"{key}.b"], expected=expected, new=new)
        return response["matched"]

    @operation(read_only=True)
    async def read(self, key):
        response = await self.request("read", keys=[f"{key}.a", f"{key}.b"])
        return response["value"]
