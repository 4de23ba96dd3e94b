"""The forms of registers, sets and counters in Redis's protocol.

A form is a list of commands with semicolons between them. These words are replaced:

    K      the key                                     V      the value, element or amount
    T      a new scratch key in K's slot               WIDE   V, padded beyond the limits of the compact encodings
    PAD    a long string that reads ignore             LONG   five years, in seconds
    FAR    the year 2100, as a Unix time               SLEEP  as a command: waits for an expiry of 20 ms

Three rules keep a form equivalent under every fault:

1. Exactly one command, MULTI block or script changes what a read of K returns. The form may end after any command.
2. Only T gets a short expiry, since a pause, a crash or a clock fault may keep us from cancelling it in time.
3. Where time matters, `COMMAND => REPLY` abandons the form unless the server confirms what we assume.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class Form(NamedTuple):
    """The commands that read a key, that write or add a value, and that remove an element or delete a register."""

    read: str
    update: str
    remove: str = "DEL K"


_SCRIPT: Final = (
    "redis.call('SET', KEYS[2], 0) redis.call('{}', KEYS[1], unpack(ARGV)) return redis.call('DEL', KEYS[2])"
)


def _forms(read: str, updates: dict[str, str], remove: str = "DEL K") -> dict[str, Form]:
    """Returns the forms of one data type. The first is also sent in MULTI, in a script, and with a later expiry.

    A server logs and replicates those two as transactions only if they have several writes."""
    name, first = next(iter(updates.items()))
    command, _, arguments = first.split(maxsplit=2)
    updates |= {
        f"{name}-multi": f"MULTI; SET T 0; {first}; DEL T; EXEC",
        f"{name}-script": f'EVAL "{_SCRIPT.format(command)}" 2 K T {arguments}',
        f"{name}-expire": f"{first}; EXPIRE K LONG",
        f"{name}-expireat-persist": f"{first}; EXPIREAT K FAR; PERSIST K",
    }
    return {name: Form(read, update, remove) for name, update in updates.items()}


_EXPIRING_FIELD: Final = "HSET T f V; HPEXPIRE T 1000 FIELDS 1 f"
_EXPIRED_FIELD: Final = "HSET T f 7000 g 0; HPEXPIRE T 20 FIELDS 1 f; SLEEP"

# fmt: off
REGISTERS: Final = {
    **_forms("GET K", {
        "set":              "SET K V",
        "set-wide":         "SET K WIDE",
        "set-ex":           "SET K V EX LONG",
        "set-exat":         "SET K V EXAT FAR",
        "set-keepttl":      "SET K V KEEPTTL",
        "set-get":          "SET K V GET",
        "setex":            "SETEX K LONG V",
        "getset":           "GETSET K V",
        "getex":            "SET K V; GETEX K EX LONG",
        "setrange":         "SETRANGE K 0 WIDE",
        "mset":             "MSET T 0 K V; DEL T",
        "rename":           "SET T V; RENAME T K",
        "copy":             "SET T V; COPY T K REPLACE; DEL T",
        "bitop":            "SET T V; BITOP OR K T; DEL T",
        "persist":          "SET T V PX 1000; PERSIST T => 1; RENAME T K",
        "expire-extended":  "SET T V PX 1000; EXPIRE T LONG => 1; RENAME T K",
        "incrby-expired":   "SET T 7000 PX 20; SLEEP; INCRBY T V => V; RENAME T K",
    }),
    "append-unlink": Form("MGET K", "APPEND T V; RENAME T K", "UNLINK K"),
    "setnx-getdel": Form("GET K", "SETNX T V; RENAME T K", "GETDEL K"),
    **_forms("HGET K f", {
        "hset":             "HSET K f V",
        "hmset-wide":       "HMSET K g PAD f V",
        "hset-copy":        "HSET T f V; COPY T K REPLACE; DEL T",
        "hsetnx-rename":    "HSETNX T f V; RENAME T K",
        "hexpire":          "HSET K f V; HEXPIRE K LONG FIELDS 1 f",
        "hsetex":           "HSETEX K EX LONG FIELDS 1 f V",
        "hsetex-keepttl":   "HSETEX K KEEPTTL FIELDS 1 f V",
        "hpersist":         f"{_EXPIRING_FIELD}; HPERSIST T FIELDS 1 f => 1; RENAME T K",
        "hexpire-extended": f"{_EXPIRING_FIELD}; HEXPIRE T LONG FIELDS 1 f => 1; RENAME T K",
        "hincrby-expired":  f"{_EXPIRED_FIELD}; HINCRBY T f V => V; RENAME T K",
        "hsetex-expired":   f"{_EXPIRED_FIELD}; MULTI; HPTTL T FIELDS 1 f; HSETEX T KEEPTTL FIELDS 1 f V; "
                            "EXEC => -2,1; RENAME T K",
    }, remove="HDEL K f"),
    **_forms("ZSCORE K m", {
        "zadd":             "ZADD K V m",
        "zadd-wide":        "ZADD K CH 0 PAD V m",
        "zunionstore":      "ZADD T V m; ZUNIONSTORE K 1 T; DEL T",
        "zrangestore":      "ZADD T V m; ZRANGESTORE K T 0 -1; DEL T",
    }, remove="ZREM K m"),
    **_forms("LINDEX K 0", {
        "lpush":            "LPUSH K V",
        "ltrim":            "LPUSH K V; LTRIM K 0 0",
        "rpoplpush":        "RPUSH T V; RPOPLPUSH T K",
        "sort-store":       "RPUSH T V; SORT T STORE K; DEL T",
    }),
}

SETS: Final = {
    **_forms("SMEMBERS K", {
        "sadd":               "SADD K V",
        "sadd-wide":          "SADD K V PAD",
        "smove":              "SADD T V; SMOVE T K V",
        "smove-persist":      "SADD T V; PEXPIRE T 1000; PERSIST T => 1; SMOVE T K V",
        "sunionstore":        "SADD T V; SUNIONSTORE K K T; DEL T",
    }, remove="SREM K V"),
    "smove-out": Form("SMEMBERS K", "SADD K V", "SMOVE K T V; DEL T"),
    "sdiffstore": Form("SMEMBERS K", "SADD K V", "SADD T V; SDIFFSTORE K K T; DEL T"),
    **_forms("HKEYS K", {
        "field-hset":         "HSET K V 1",
        "field-wide":         "HSET K V PAD",
        "field-hsetnx":       "HSETNX K V 1",
        "field-hincrby":      "HINCRBY K V 1",
        "field-hincrbyfloat": "HINCRBYFLOAT K V 0.5",
        "field-hsetex":       "HSETEX K FNX EX LONG FIELDS 1 V 1",
    }, remove="HDEL K V"),
    "field-hgetdel": Form("HKEYS K", "HSET K V 1", "HGETDEL K FIELDS 1 V"),
    "field-hexpireat": Form("HKEYS K", "HSET K V 1", "HEXPIREAT K 1 FIELDS 1 V"),
    **_forms("ZRANGE K 0 -1", {
        "member-zadd":        "ZADD K V V",
        "member-wide":        "ZADD K NX V V -1 PAD",
        "member-zincrby":     "ZINCRBY K V V",
    }, remove="ZREM K V"),
    "zremrangebyscore": Form("ZRANGE K 0 -1", "ZADD K V V", "ZREMRANGEBYSCORE K V V"),
    **_forms("LRANGE K 0 -1", {
        "rpush":              "RPUSH K V",
        "lpush-wide":         "LPUSH K V PAD",
        "lmove":              "RPUSH T V; LMOVE T K LEFT RIGHT",
        "blmove":             "RPUSH T V; BLMOVE T K LEFT RIGHT 1",
    }, remove="LREM K 0 V"),
    **_forms("XRANGE K - +", {
        "xadd":               "XADD K * add V",
        "xadd-maxlen":        "XADD K MAXLEN ~ 999999999 * add V",
    }, remove="XADD K * remove V"),
}

COUNTERS: Final = {
    **_forms("GET K", {
        "incrby":          "INCRBY K V",
        "incrbyfloat":     "INCRBYFLOAT K V",
    }),
    "bitfield": Form("BITFIELD_RO K GET i64 0", "BITFIELD K INCRBY i64 0 V"),
    **_forms("HGET K f", {
        "hincrby":         "HINCRBY K f V",
        "hincrbyfloat":    "HINCRBYFLOAT K f V",
        "hincrby-hexpire": "HINCRBY K f V; HEXPIRE K LONG FIELDS 1 f",
    }),
    **_forms("ZSCORE K m", {
        "zincrby":         "ZINCRBY K V m",
        "zadd-incr":       "ZADD K INCR V m",
        "zunionstore-sum": "ZADD T V m; ZUNIONSTORE K 2 K T; DEL T",
    }),
}
# fmt: on


def data_type(form: Form) -> tuple[str, str] | None:
    """Forms that read and remove in the same way can share a key. Nothing is known about those of a subclass.

    Not every server stores the result of a floating-point increment so that it can be read as an integer again."""
    is_ours = any(form in family.values() for family in (REGISTERS, SETS, COUNTERS))
    return (form.read, form.remove) if is_ours and "FLOAT" not in form.update else None
