"""The shapes of the commands on connections and on the server, and the surroundings in which a cost can hide."""

from shapes import Scene, Shape

UNMEASURED = {
    "shutdown": "ends the server",
    "sync": "turns the connection into a replication stream",
    "psync": "turns the connection into a replication stream",
    "save": "writes a snapshot, which benches/snapshots measures",
    "bgsave": "writes a snapshot, and Redis does so in another process",
    "bgrewriteaof": "writes a snapshot, and Redis does so in another process",
    "script|debug": "is rejected by Redis in a pipeline",
    "pfselftest": "is a test of the server's own code, which takes seconds",
}

CLIENTS = (100, 1000)
DATA = "SET key value; SCRIPT LOAD {counting}"
# Nothing in their surroundings concerns these calls.
BYSTANDERS = ["GET key", "SET key value", "LPUSH other x; LPOP other", "EVALSHA {counting_sha} 1 counter"]
CONNECT = Shape("HELLO 2; CLIENT SETNAME name; GET key; QUIT", reconnects=True)
CONTAINERS = "ACL CLIENT COMMAND CONFIG FUNCTION LATENCY MEMORY OBJECT PUBSUB SCRIPT SLOWLOG XGROUP XINFO"

CONNECTIONS = Scene(
    "n idle clients",
    CLIENTS,
    DATA,
    [
        *BYSTANDERS,
        CONNECT,
        "PING",
        "ECHO message",
        "HELLO 2",
        "SELECT 0",
        "RESET",
        "TIME",
        "ROLE",
        "LASTSAVE",
        "LOLWUT",
        "INFO",
        "INFO server",
        "INFO clients",
        "INFO memory",
        "INFO replication",
        "INFO everything",
        "CLIENT ID",
        "CLIENT INFO",
        "CLIENT LIST",
        "CLIENT SETNAME name; CLIENT GETNAME",
        "CLIENT SETINFO LIB-NAME library",
        "CLIENT NO-EVICT OFF",
        "CLIENT NO-TOUCH OFF",
        "CLIENT REPLY ON",
        Shape("CLIENT READMODE DEFAULT", stand_in="CLIENT NO-TOUCH OFF"),
        "CLIENT KILL ADDR 127.0.0.1:1 -> empty",
        "CLIENT UNBLOCK 999999999 -> empty",
        "CLIENT PAUSE 0 WRITE; CLIENT UNPAUSE",
        "CLIENT TRACKING ON; CLIENT TRACKING OFF",
        "CLIENT TRACKINGINFO",
        "CLIENT GETREDIR",
        Shape("CLIENT CACHING YES; GET key", setup="CLIENT TRACKING ON OPTIN"),
        "MONITOR; RESET",
        "MULTI; SET key value; INCR counter; EXEC",
        "MULTI; GET key; EXEC",
        "MULTI; SET key value; DISCARD",
        "WATCH key; UNWATCH",
        "WATCH key; GET key; MULTI; SET key value; EXEC",
        "WAIT 0 0 -> empty",
        "WAITAOF 0 0 0",
        "REPLCONF listening-port 1",
        "REPLICAOF NO ONE",
        "SLAVEOF NO ONE",
        "MODULE LIST -> empty",
        "COMMAND",
        "COMMAND COUNT",
        "COMMAND DOCS",
        "COMMAND DOCS set",
        "COMMAND INFO set",
        "COMMAND LIST",
        "COMMAND GETKEYS SET key value",
        "COMMAND GETKEYSANDFLAGS SET key value",
        "CONFIG GET maxmemory",
        "CONFIG GET *",
        "CONFIG SET slowlog-max-len 128",
        "CONFIG RESETSTAT",
        # Redis would write a file.
        Shape("CONFIG REWRITE", stand_in="PING"),
        "LATENCY DOCTOR",
        "LATENCY GRAPH command -> ERR",
        "LATENCY HISTOGRAM config|resetstat -> empty",
        "LATENCY HISTORY command -> empty",
        "LATENCY LATEST -> empty",
        "LATENCY RESET -> empty",
        "MEMORY DOCTOR",
        "MEMORY MALLOC-STATS",
        "MEMORY PURGE",
        "MEMORY STATS",
        "SLOWLOG RESET",
        "SLOWLOG GET -> empty",
        "SLOWLOG LEN -> empty",
        *(f"{container} HELP" for container in CONTAINERS.split()),
    ],
    clients="PING",
)

CLUSTER = Scene(
    "cluster mode, n keys",
    (1000, 10_000),
    "each SET key:{j} value",
    [
        "GET key:1",
        "SET key:1 value",
        "ASKING",
        "READONLY",
        "READWRITE",
        "CLUSTER INFO",
        "CLUSTER MYID",
        "CLUSTER NODES",
        "CLUSTER SHARDS",
        "CLUSTER SLOTS",
        "CLUSTER KEYSLOT key",
    ],
    is_cluster=True,
)


def serves_one(calls: str) -> Shape:
    return Shape(calls, burst=25, serves=lambda n: 1)


def blocked(name: str, data: str, blocking: str, *shapes: Shape | str, sizes: tuple[int, int] = (50, 500)) -> Scene:
    return Scene(f"n clients in {name}", sizes, f"{DATA}; {data}", [*BYSTANDERS, *shapes], blocking=blocking)


ENTRIES = "each XADD stream {j}-1 field value"
ADD = "XADD stream MAXLEN ~ {n} * field value"
SERVES_ALL = Shape(ADD, burst=1, serves=lambda n: n)
CONSUME = "COUNT 1 BLOCK 0 STREAMS stream >"

BLOCKED_CLIENTS = [
    blocked("BRPOP on one list", "", "BRPOP list 0", serves_one("LPUSH list x"), "INFO clients"),
    blocked("BRPOP on n lists", "", "BRPOP list:{j} common 0", serves_one("LPUSH common x"), "SWAPDB 1 2"),
    blocked("BLMOVE", "", "BLMOVE list active RIGHT LEFT 1000", serves_one("LPUSH list x; DEL active -> empty")),
    blocked("BZPOPMIN", "", "BZPOPMIN zset 0", serves_one("ZADD zset 1 x{i}")),
    blocked("XREAD", ENTRIES, "XREAD BLOCK 0 STREAMS stream $", SERVES_ALL),
    blocked(
        "XREADGROUP",
        f"{ENTRIES}; XGROUP CREATE stream group $",
        f"XREADGROUP GROUP group consumer:{{j}} {CONSUME}",
        serves_one(ADD),
        "XREADGROUP GROUP group poller COUNT 1 STREAMS stream > -> empty",
        "XACK stream group 0-1 -> empty",
        "XTRIM stream MINID 0 -> empty",
        "XGROUP CREATECONSUMER stream group new; XGROUP DELCONSUMER stream group new -> empty",
    ),
    blocked(
        "XREADGROUP of n groups",
        f"{ENTRIES}; each XGROUP CREATE stream group:{{j}} $",
        f"XREADGROUP GROUP group:{{j}} consumer {CONSUME}",
        SERVES_ALL,
        sizes=(20, 200),
    ),
]

SUBSCRIBERS = [
    Scene(
        "n subscribers",
        CLIENTS,
        DATA,
        [
            *BYSTANDERS,
            CONNECT,
            Shape("PUBLISH common message", burst=20),
            "PUBLISH channel:1 message",
            "PUBLISH missing message -> empty",
            "SPUBLISH shard:1 message",
            "SUBSCRIBE common; UNSUBSCRIBE common",
            "SUBSCRIBE new; UNSUBSCRIBE",
            "SSUBSCRIBE new; SUNSUBSCRIBE new",
            "PUBSUB CHANNELS",
            "PUBSUB NUMSUB common",
            "PUBSUB SHARDCHANNELS",
            "PUBSUB SHARDNUMSUB shard:1",
        ],
        clients="SUBSCRIBE common channel:{j}; SSUBSCRIBE shard:{j}",
    ),
    Scene(
        "n patterns",
        CLIENTS,
        DATA,
        [
            "PUBLISH channel:1:news message",
            "PUBLISH missing message -> empty",
            "PSUBSCRIBE new:*; PUNSUBSCRIBE new:*",
            "PUBSUB NUMPAT",
        ],
        clients="PSUBSCRIBE channel:{j}:*",
    ),
    Scene(
        "n subscribers of keyspace events",
        CLIENTS,
        DATA,
        [*BYSTANDERS, "SET key:1 value"],
        clients="SUBSCRIBE __keyspace@0__:key:{j}",
        settings={"notify-keyspace-events": "KEA"},
    ),
]

OBSERVERS = [
    Scene(
        "n tracking clients",
        CLIENTS,
        DATA,
        [*BYSTANDERS, CONNECT, Shape("GET key; SET key value", setup="CLIENT TRACKING ON")],
        clients="HELLO 3; CLIENT TRACKING ON; GET key:{j}",
    ),
    Scene(
        "n tracked prefixes",
        CLIENTS,
        DATA,
        [*BYSTANDERS, "SET prefix:1:key value", Shape("SET common:key value", burst=20)],
        clients="HELLO 3; CLIENT TRACKING ON BCAST PREFIX prefix:{j}: PREFIX common:",
    ),
    Scene(
        "n watching clients",
        CLIENTS,
        DATA,
        [*BYSTANDERS, "SET common value", "WATCH common; MULTI; SET common value; EXEC"],
        clients="WATCH common key:{j}",
    ),
]

SCRIPTS = Scene(
    "n scripts",
    (500, 5000),
    "SET key value; each SCRIPT LOAD {script}; SCRIPT LOAD {reading}; SCRIPT LOAD {counting}",
    [
        "each EVALSHA {script_sha} 1 counter",
        "EVALSHA {counting_sha} 1 counter",
        "EVALSHA {reading_sha} 1 key",
        "EVALSHA_RO {reading_sha} 1 key",
        "EVAL {counting} 1 counter",
        "EVAL_RO {reading} 1 key",
        "SCRIPT LOAD {counting}",
        "SCRIPT EXISTS {counting_sha}",
        "SCRIPT KILL -> NOTBUSY",
        "INFO memory",
        Shape("EVAL return({i}) 0", alters_data=True),
        Shape("SCRIPT LOAD {counting}; SCRIPT FLUSH", alters_data=True),
    ],
)

FUNCTIONS = [
    Scene(
        "library of n functions",
        (20, 200),
        "SET key value; FUNCTION LOAD {large_library}",
        [
            "FCALL large_0 1 counter",
            "FCALL_RO large_get 1 key",
            "FUNCTION LOAD REPLACE {large_library}",
            "FUNCTION LIST",
            "FUNCTION DUMP",
            "FUNCTION RESTORE {dump[functions]} REPLACE",
            "FUNCTION STATS",
            "FUNCTION KILL -> NOTBUSY",
            "FUNCTION FLUSH; FUNCTION LOAD {large_library}",
        ],
    ),
    Scene(
        "n libraries",
        (20, 200),
        "each FUNCTION LOAD {small_library}",
        [
            "FCALL small0_0 1 counter",
            "each FCALL small{j}_0 1 counter",
            "FUNCTION LOAD {extra_library}; FUNCTION DELETE extra",
            "FUNCTION LIST",
        ],
    ),
]

USERS = Scene(
    "n users",
    (100, 1000),
    DATA + "; each ACL SETUSER user:{j} on >password ~* +@all; ACL SETUSER narrow on >password +@all [ ~{j}:* ] ~key",
    [
        *BYSTANDERS,
        "AUTH user:1 password",
        "AUTH user:1 wrong -> WRONGPASS",
        Shape("GET key", setup="AUTH narrow password"),
        Shape("SET key value", setup="AUTH user:1 password"),
        Shape("EVALSHA {counting_sha} 1 counter", setup="AUTH user:1 password"),
        "ACL SETUSER user:1 on",
        "ACL SETUSER new on >password ~* +@read; ACL DELUSER new",
        "ACL GETUSER user:1",
        "ACL DRYRUN user:1 GET key",
        "ACL LIST",
        "ACL USERS",
        "ACL WHOAMI",
        "ACL CAT",
        "ACL CAT read",
        "ACL GENPASS",
        "ACL LOG -> empty",
        "ACL LOAD -> ERR",
        # Redis would write a file.
        Shape("ACL SAVE", stand_in="PING"),
    ],
)

DATABASES = Scene(
    "n databases",
    (25, 250),
    "each EVAL {in_database} 0 {j}; " + DATA,
    [
        *BYSTANDERS,
        "SELECT {last}; SET key value",
        "SWAPDB 1 {last}",
        "COPY key copy DB {last} REPLACE",
        "INFO keyspace",
        Shape("SET key value; FLUSHDB", alters_data=True),
        Shape("SET key value; FLUSHALL", alters_data=True),
    ],
)

LARGE_NEIGHBOUR = Scene(
    "elsewhere a set of n and a string of 100 n",
    (10_000, 100_000),
    DATA + "; SADD large [ {j} ]; SETRANGE long {hundredfold} x; RPUSH list a b; HSET hash a b; SADD set a b",
    [
        *BYSTANDERS,
        "SET new value; DEL new",
        "SET new value; APPEND new value",
        "SETBIT bitmap 7 1 -> empty",
        "RPUSH list x; LTRIM list 0 1",
        "LPUSH list x; LREM list 0 x",
        "LRANGE list 0 -1",
        "HGETALL hash",
        "SUNIONSTORE result set set",
        "COPY hash copy REPLACE",
        "SORT list ALPHA STORE result",
        "ZADD zset 1 x; ZREMRANGEBYSCORE zset 0 1",
        "XADD stream MAXLEN 10 * field value",
        "MULTI; SET key value; INCR counter; EXEC",
    ],
)

EXPIRY_AND_EVICTION = [
    Scene(
        "n expiring keys",
        (1000, 10_000),
        DATA + "; each SET key:{j} value EX 1{j:05}",
        [*BYSTANDERS, "EXPIRE key:1 100000", "RANDOMKEY", "INFO keyspace"],
    ),
    Scene(
        "n keys under LFU",
        (1000, 10_000),
        DATA + "; MSET [ key:{j} value ]",
        [*BYSTANDERS, "each GET key:{j}", "OBJECT FREQ key -> empty"],
        settings={"maxmemory-policy": "allkeys-lfu", "maxmemory": "1gb"},
    ),
]

SCENES = [
    CONNECTIONS,
    CLUSTER,
    *BLOCKED_CLIENTS,
    *SUBSCRIBERS,
    *OBSERVERS,
    SCRIPTS,
    *FUNCTIONS,
    USERS,
    DATABASES,
    LARGE_NEIGHBOUR,
    *EXPIRY_AND_EVICTION,
]
