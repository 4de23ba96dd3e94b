"""The client file of varied_raft.py. Its parameters join several names with "+"."""

from raftstorm.client import parameter
from raftstorm.harness.systems.custom.program_client import _on_harness_loop
from tests.harness.scenarios.library_raft import LibraryRaft
from tests.harness.scenarios.virtual_textbook import Textbook, TextbookSystem


class Varied(Textbook):
    variations = parameter("none")

    @_on_harness_loop
    async def log_entries(self, first, last):
        if "no-log" in self.variations:
            raise OSError("404 Not Found")
        return (await self.call("log", first=first, last=last))["entries"]

    @_on_harness_loop
    async def transfer_leadership(self, to):
        if "no-transfer" in self.variations:
            raise OSError("404 Not Found")
        await self.call("transfer", to=to)


class VariedSystem(TextbookSystem):
    async def install(self, nodes, options):
        await super().install(nodes, options)
        variations = {*self.client.variations.split("+")}
        _, _, links, config = nodes[0].control.arguments
        links.retransmits, links.overtakes = "retransmits" in variations, "one-connection" not in variations
        config |= {"class": LibraryRaft, "variations": variations, "crash_s": 0.1 * ("slow-crash" in variations)}
        if "no-snapshots" in variations:
            config["snapshot_every_entries"] = 10**9


SYSTEM = VariedSystem(Varied)
