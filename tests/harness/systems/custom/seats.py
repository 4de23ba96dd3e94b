"""A booking server with planted bugs, and a client that tests it through operations, a model and a check of its own."""

from xmlrpc.client import ServerProxy

from raftstorm.client import Client, ClientSystem, check, operation, parameter, start_server

SERVER = """
import sys, socketserver, threading, xmlrpc.server
class Server(socketserver.ThreadingMixIn, xmlrpc.server.SimpleXMLRPCServer):
    request_queue_size = 64
    def handle_error(self, request, address): pass
flights, lock, bug = {}, threading.Lock(), sys.argv[2]
checked, raced = {}, threading.Event()
def book(flight, seat, passenger):
    seats = flights.setdefault(flight, {})
    if bug == "race" and seat not in seats and flight == "custom0":  # a probe has no rival to wait for
        # The gap between check and write stays open until a rival is in it, whatever the machine's timing.
        if checked.setdefault((flight, seat), passenger) != passenger:
            raced.set()
        raced.wait(10)
        seats[seat] = passenger
        return True
    with lock:
        return seats.setdefault(seat, passenger) == passenger
server = Server(("127.0.0.1", int(sys.argv[1])), logRequests=False, allow_none=True)
server.register_function(book)
server.register_function(lambda flight: dict(flights.get(flight, {})), "manifest")
server.serve_forever()
"""
SEATS = ["1A", "1B", "2A"]


class Seats(Client):
    bug = parameter("none", choices=["race"])
    note = parameter("")

    class model:
        initial = dict

        def step(self, seats, op):
            if op.f == "manifest":
                return op.output == seats, seats
            if op.f == "lookup":
                return op.output == seats.get(op.input), seats
            free = op.input["seat"] not in seats
            seats.setdefault(op.input["seat"], op.input["passenger"])
            return op.output == free, seats

    def connect(self):
        self.server = ServerProxy(f"http://{self.host}:{self.port}", allow_none=True)

    def close(self):
        self.server("close")()

    @operation(seat=SEATS, weight=3)
    def book(self, key, seat, passenger):
        return self.server.book(key, seat, passenger)

    @operation(seat=lambda rng: rng.choice(SEATS), read_only=True)
    def lookup(self, key, seat):
        return self.server.manifest(key).get(seat)

    @operation(read_only=True)
    def manifest(self, key):
        return self.server.manifest(key)

    @check
    def double_booking(self, operations):
        booked = {}
        for op in operations:
            if op.f == "book" and op.output and (first := booked.setdefault((op.key, op.input["seat"]), op)) is not op:
                yield f"seat {op.input['seat']} was sold twice", first, op


class Airline(ClientSystem):
    async def start(self, node):
        command = [node.layout.python, "-c", SERVER, str(node.layout.client_port), self.client.bug]
        return await start_server(node, command)


SYSTEM = Airline(Seats)
