"""The shapes of the commands on keys and values, by the size of the value or of the request."""

from shapes import Scene, Shape

# Collections are packed at the first of these sizes.
ELEMENTS = (100, 1000, 10_000)
KEYS = "MSET [ key:{j} value ]; SET key value; SET counter 1000000000"


def whole(key: str) -> list[str]:
    """The commands that handle a value of any type as a whole."""
    return [
        f"DUMP {key}",
        f"RESTORE new 0 {{dump[{key}]}} REPLACE",
        f"COPY {key} copy; DEL copy",
        f"RENAME {key} renamed; RENAME renamed {key}",
        f"MEMORY USAGE {key}",
    ]


STRINGS = Scene(
    "n keys",
    (1000, 10_000),
    KEYS + "; SET expiring value EX 100000",
    [
        "GET key",
        "GET missing -> empty",
        "SET key value",
        "SET expiring value EX 100000",
        "SET key value NX -> empty",
        "SET key value XX GET",
        "SET lock token NX PX 100000; DEL lock",
        "SETNX lock token; UNLINK lock",
        "SET lock token; GETDEL lock",
        "SETEX expiring 100000 value",
        "PSETEX expiring 100000000 value",
        "GETSET key value",
        "GETEX expiring EX 100000",
        "INCR counter",
        "DECR counter",
        "INCRBY counter 5",
        "DECRBY counter 5",
        "INCRBYFLOAT float 0.25",
        "STRLEN key",
        "EXISTS key",
        "TYPE key",
        "TOUCH key",
        "DEL missing -> empty",
        "EXPIRE expiring 100000",
        "PEXPIRE expiring 100000000",
        "EXPIREAT expiring {seconds}",
        "PEXPIREAT expiring {milliseconds}",
        "EXPIRE key 100000; PERSIST key",
        "TTL expiring",
        "PTTL expiring",
        "EXPIRETIME expiring",
        "PEXPIRETIME expiring",
        "RENAMENX key renamed; RENAMENX renamed key",
        "MOVE key 1; SELECT 1; MOVE key 0; SELECT 0",
        "OBJECT ENCODING key",
        "OBJECT IDLETIME key -> empty",
        "OBJECT REFCOUNT key",
        "RANDOMKEY",
        "DBSIZE",
        "KEYS *",
        "KEYS key:1*",
        "SCAN 0",
        "SCAN 0 MATCH key:1* COUNT 100 TYPE string",
        "RESTORE-ASKING new 0 {dump[key]} REPLACE",
        "MIGRATE 127.0.0.1 {target} key 0 10000 COPY REPLACE",
        "DEBUG OBJECT key",
        "INFO keyspace",
        "MEMORY STATS",
        *whole("key"),
    ],
)

NEWER_STRINGS = Scene(
    "n keys, beside Valkey",
    (1000, 10_000),
    KEYS,
    [
        "SET key value IFEQ value",
        "SET lock token; DELIFEQ lock token",
        Shape("SET lock token; DELEX lock IFEQ token", stand_in="SET lock token; DELIFEQ lock token"),
        Shape("DIGEST key", stand_in="GET key"),
        "MSETEX 2 a value b value EX 100000",
        Shape("SCRIPT SHOW {reading_sha}", setup="SCRIPT LOAD {reading}"),
    ],
    reference="valkey-9",
)

ARGUMENTS = Scene(
    "n arguments",
    (100, 1000),
    KEYS + "; HSET hash [ {member} value ]; SADD set [ {member} ]; ZADD zset [ {j} {member} ]",
    [
        "MGET [ key:{j} ]",
        "MSET [ key:{j} value ]",
        "MSETNX [ new:{j} value ]; DEL [ new:{j} ]",
        "EXISTS [ key:{j} ]",
        "HMGET hash [ {member} ]",
        "HSET new [ {member} value ]; DEL new",
        "HDEL hash [ {member} ]; HSET hash [ {member} value ]",
        "HEXPIRE hash 100000 FIELDS {n} [ {member} ]; HPERSIST hash FIELDS {n} [ {member} ]",
        "RPUSH new [ {member} ]; LPOP new {n}",
        "SADD new [ {member} ]; SREM new [ {member} ]",
        "SADD new [ {j} ]; SPOP new {n}",
        "SMISMEMBER set [ {member} ]",
        "ZADD new [ {j} {member} ]; ZREM new [ {member} ]",
        "ZADD new [ {j} {member} ]; ZPOPMIN new {n}",
        "ZMSCORE zset [ {member} ]",
        "XADD new * [ {member} value ]; DEL new",
        "PFADD new [ {member} ]; DEL new",
        "GEOADD new [ {longitude} {latitude} {member} ]; DEL new",
        "MULTI; each SET key:{j} value; EXEC",
        "WATCH [ key:{j} ]; UNWATCH",
        "EVAL {reading} {n} [ key:{j} ]",
        "EVAL {looping} 1 counter {n}",
    ],
)

LARGE_VALUES = Scene(
    "values of n bytes",
    (10_000, 100_000),
    "SET key {value}; HSET hash field {value}; SCRIPT LOAD {writing}; SCRIPT LOAD {reading}",
    [
        "SET key {value}",
        "SET session {value} EX 100000",
        "GET key",
        "GETEX key EX 100000",
        "GETRANGE key {half} -1",
        "SUBSTR key 0 9",
        "SETRANGE key {half} value",
        "SET log {value}; APPEND log value",
        "HSET hash field {value} -> empty",
        "HGET hash field",
        "LPUSH list {value}; RPOP list",
        "XADD stream MAXLEN 10 * field {value}",
        "PUBLISH channel {value} -> empty",
        "MULTI; SET key {value}; EXEC",
        "EVALSHA {writing_sha} 1 key {value}",
        "EVALSHA {reading_sha} 1 key",
        "ECHO {value}",
        *whole("key"),
    ],
)

TEXTS = Scene("texts of n bytes", (100, 1000), "SET a {value}; SET b x{value}", ["LCS a b", "LCS a b IDX"])

BITMAP_SHAPES = [
    "SETBIT bitmap {last_bit} 1 -> empty; SETBIT bitmap {last_bit} 0",
    "GETBIT bitmap {last_bit} -> empty",
    "BITCOUNT bitmap",
    "BITCOUNT bitmap 0 9",
    "BITPOS sparse 1",
    "BITFIELD bitmap INCRBY u8 {half} 1",
    "BITFIELD_RO bitmap GET u8 {half}",
    "BITOP AND new bitmap sparse",
    "BITOP NOT new bitmap",
    "BITOP ONE new bitmap sparse",
    "SETRANGE bitmap {last} 0",
]
BITMAPS = [
    Scene(name, sizes, "SET bitmap {value}; SETBIT sparse {last_bit} 1", BITMAP_SHAPES)
    for name, sizes in (("small bitmaps of n bytes", (100, 1000)), ("large bitmaps of n bytes", (100_000, 1_000_000)))
]

HYPERLOGLOG_SHAPES = [
    "PFADD hll {middle} -> empty",
    "PFCOUNT hll",
    "COPY hll new REPLACE; PFADD new {i} -> empty; PFCOUNT new",
    "PFCOUNT hll other",
    "PFMERGE union hll other",
    "PFDEBUG ENCODING hll",
]
HYPERLOGLOGS = [
    Scene(name, sizes, "PFADD hll [ {member} ]; PFADD other [ {shifted} ]", HYPERLOGLOG_SHAPES)
    for name, sizes in (("sparse HyperLogLog of n", (100, 1000)), ("dense HyperLogLog of n", (5000, 50_000)))
]

HASHES = Scene(
    "hash of n",
    ELEMENTS,
    "HSET hash [ {member} value ] counter 1 float 1",
    [
        "HGET hash {middle}",
        "HMGET hash m00000 {middle} missing",
        "HEXISTS hash {middle}",
        "HSTRLEN hash {middle}",
        "HLEN hash",
        "HSET hash {middle} value -> empty",
        "HMSET hash m00000 value {middle} value",
        "HSETNX hash new value; HDEL hash new",
        "HSET hash new value; HGETDEL hash FIELDS 1 new",
        "HINCRBY hash counter 1",
        "HINCRBYFLOAT hash float 0.25",
        "HGETALL hash",
        "HKEYS hash",
        "HVALS hash",
        "HRANDFIELD hash",
        "HRANDFIELD hash 10 WITHVALUES",
        "HSCAN hash 0 COUNT 100",
        *whole("hash"),
    ],
)

EXPIRING_FIELDS = Scene(
    "hash of n expiring fields",
    ELEMENTS,
    "HSETEX hash EX 100000 FIELDS {n} [ {member} value ]",
    [
        "HGET hash {middle}",
        "HLEN hash",
        "HGETALL hash",
        "HEXPIRE hash 100000 FIELDS 1 {middle}",
        "HPEXPIRE hash 100000000 FIELDS 1 {middle}",
        "HEXPIREAT hash {seconds} FIELDS 1 {middle}",
        "HPERSIST hash FIELDS 1 {middle}; HPEXPIREAT hash {milliseconds} FIELDS 1 {middle}",
        "HTTL hash FIELDS 1 {middle}",
        "HPTTL hash FIELDS 1 {middle}",
        "HEXPIRETIME hash FIELDS 1 {middle}",
        "HPEXPIRETIME hash FIELDS 1 {middle}",
        "HGETEX hash EX 100000 FIELDS 1 {middle}",
        "HSETEX hash EX 100000 FIELDS 1 {middle} value",
    ],
)

LISTS = Scene(
    "list of n",
    ELEMENTS,
    "RPUSH list [ {member} ]; RPUSH numbers [ {j} ]",
    [
        "LPUSH list x; LPOP list",
        "RPUSH list x; RPOP list",
        "LPUSHX list x; BLPOP list 0",
        "RPUSHX list x; BRPOP list 0",
        "LPUSH list x y; LMPOP 1 list LEFT COUNT 2",
        "LPUSH list x y; BLMPOP 0 1 list LEFT COUNT 2",
        Shape("LPUSH list x; RPOP list", alters_data=True),
        "RPOP missing -> empty",
        "RPOPLPUSH list other; LMOVE other list LEFT RIGHT",
        "BRPOPLPUSH list other 0; BLMOVE other list LEFT RIGHT 0",
        "LPUSH list x; LREM list 1 x",
        "RPUSH list x; LREM list -1 x",
        "LPUSH list x; LREM list 0 x",
        "LINSERT list BEFORE {middle} x; LREM list 1 x",
        "RPUSH list x; LTRIM list 0 {last}",
        "LLEN list",
        "LINDEX list 0",
        "LINDEX list -1",
        "LINDEX list {half}",
        "LSET list {half} {middle}",
        "LPOS list m00001",
        "LPOS list {middle}",
        "LRANGE list 0 9",
        "LRANGE list -10 -1",
        "LRANGE list 0 -1",
        "SORT numbers DESC LIMIT 0 10",
        "SORT numbers BY weight:* GET # STORE sorted",
        "SORT_RO list ALPHA",
        *whole("list"),
    ],
)

SETS = Scene(
    "set of n",
    ELEMENTS,
    "SADD set [ {member} ]; SADD other [ {shifted} ]; SADD few m00001 {middle}; SADD integers [ {j} ]",
    [
        "SADD set x; SREM set x",
        "SADD set {middle} -> empty",
        "SADD integers -1; SREM integers -1",
        Shape("SADD set x{i}; SPOP set", alters_data=True),
        "SMOVE set other m00001; SMOVE other set m00001",
        "SCARD set",
        "SISMEMBER set {middle}",
        "SISMEMBER integers {half}",
        "SMISMEMBER set m00000 {middle} missing",
        "SMEMBERS set",
        "SMEMBERS integers",
        "SRANDMEMBER set",
        "SRANDMEMBER set 10",
        "SSCAN set 0 COUNT 100",
        "SINTER set other",
        "SINTER set few",
        "SINTERCARD 2 set other",
        "SINTERSTORE result set other",
        "SUNION set other",
        "SUNIONSTORE result set other",
        "SDIFF set other",
        "SDIFF few set -> empty",
        "SDIFFSTORE result set other",
        *whole("set"),
    ],
)

SORTED_SETS = Scene(
    "sorted set of n",
    ELEMENTS,
    "ZADD zset [ {j} {member} ]; ZADD other [ {j} {shifted} ]; ZADD names [ 0 {member} ]",
    [
        "ZADD zset {half}.5 x; ZREM zset x",
        "ZADD zset GT {half} {middle} -> empty",
        "ZINCRBY zset 3 {middle}; ZINCRBY zset -3 {middle}",
        "ZADD zset -1 x; ZPOPMIN zset",
        "ZADD zset {n} x; ZPOPMAX zset",
        "ZADD zset -1 x; BZPOPMIN zset 0",
        "ZADD zset {n} x; BZPOPMAX zset 0",
        "ZADD zset -1 x; ZMPOP 1 zset MIN",
        "ZADD zset -1 x; BZMPOP 0 1 zset MIN",
        "ZADD zset -1 x; ZREMRANGEBYRANK zset 0 0",
        "ZADD zset -1 x; ZREMRANGEBYSCORE zset -inf (0",
        "ZADD names 0 x; ZREMRANGEBYLEX names [x +",
        "ZCARD zset",
        "ZSCORE zset {middle}",
        "ZMSCORE zset m00000 {middle} missing",
        "ZRANK zset {middle}",
        "ZREVRANK zset {middle}",
        "ZCOUNT zset 1 {half}",
        "ZLEXCOUNT names - [{middle}",
        "ZRANGE zset 0 9",
        "ZRANGE zset 0 -1 WITHSCORES",
        "ZRANGE zset -inf +inf BYSCORE LIMIT {half} 10",
        "ZREVRANGE zset 0 9 WITHSCORES",
        "ZRANGEBYSCORE zset -inf +inf LIMIT 0 1",
        "ZREVRANGEBYSCORE zset {half} -inf LIMIT 0 10",
        "ZRANGEBYLEX names [{middle} + LIMIT 0 10",
        "ZREVRANGEBYLEX names [{middle} - LIMIT 0 10",
        "ZRANGESTORE result zset 0 -1",
        "ZRANDMEMBER zset",
        "ZRANDMEMBER zset 10 WITHSCORES",
        "ZSCAN zset 0 COUNT 100",
        "ZINTER 2 zset other",
        "ZINTERCARD 2 zset other",
        "ZINTERSTORE result 2 zset other",
        "ZUNION 2 zset other WITHSCORES",
        "ZUNIONSTORE result 2 zset other WEIGHTS 1 2",
        "ZDIFF 2 zset other",
        "ZDIFFSTORE result 2 zset other",
        *whole("zset"),
    ],
)

PLACES = Scene(
    "n places",
    ELEMENTS,
    "GEOADD places [ {longitude} {latitude} {member} ]",
    [
        "GEOADD places 13.5 52.5 x; ZREM places x",
        "GEODIST places m00000 {middle}",
        "GEOHASH places {middle}",
        "GEOPOS places {middle}",
        "GEORADIUS places 13 52 5 km",
        "GEORADIUS_RO places 13 52 5 km WITHCOORD WITHDIST",
        "GEORADIUSBYMEMBER places {middle} 5 km",
        "GEORADIUSBYMEMBER_RO places {middle} 5 km COUNT 3 ANY",
        "GEOSEARCH places FROMLONLAT 13 52 BYRADIUS 500 km ASC COUNT 10",
        "GEOSEARCHSTORE result places FROMMEMBER {middle} BYBOX 10 10 km",
    ],
)

STREAM = "each XADD stream {j}-1 field value; XGROUP CREATE stream group $"
READ_GROUP = "XREADGROUP GROUP group consumer COUNT 1 STREAMS stream >"
ADD = "XADD stream {i}-1 field value"
ADD_CAPPED = "XADD stream MAXLEN {n} {i}-1 field value"

STREAMS = Scene(
    "stream of n",
    ELEMENTS,
    STREAM,
    [
        "XLEN stream",
        "XRANGE stream - +",
        "XRANGE stream {half} + COUNT 1",
        "XREVRANGE stream + - COUNT 1",
        "XREAD COUNT 10 STREAMS stream {half}",
        "XREAD STREAMS stream $ -> empty",
        "XREAD STREAMS stream {last}-1 -> empty",
        f"{READ_GROUP} -> empty",
        "XINFO STREAM stream",
        "XINFO STREAM stream FULL",
        "XINFO GROUPS stream",
        "XSETID stream {last}-1",
        Shape("XCFGSET stream IDMP-MAXSIZE 100", stand_in="XSETID stream {last}-1"),
        "XGROUP CREATE stream new $; XGROUP DESTROY stream new",
        "XGROUP CREATECONSUMER stream group new; XGROUP DELCONSUMER stream group new -> empty",
        "XGROUP SETID stream group $",
        "XTRIM stream MINID 0 -> empty",
        *whole("stream"),
        *(
            Shape(calls, alters_data=True)
            for calls in (
                "XADD stream MAXLEN ~ {n} * field value",
                ADD_CAPPED,
                ADD + "; XTRIM stream MAXLEN {n}",
                ADD + "; XDEL stream {i}-1",
                ADD + "; XDELEX stream IDS 1 {i}-1",
                f"{ADD_CAPPED}; {READ_GROUP}; XACK stream group {{i}}-1",
                f"{ADD}; {READ_GROUP}; XACKDEL stream group IDS 1 {{i}}-1",
            )
        ),
    ],
)

PENDING_ENTRIES = Scene(
    "n pending entries",
    ELEMENTS,
    STREAM + "; XGROUP SETID stream group 0; XREADGROUP GROUP group consumer STREAMS stream >",
    [
        "XPENDING stream group",
        "XPENDING stream group - + 10",
        "XPENDING stream group IDLE 100000000 - + 10 -> empty",
        "XREADGROUP GROUP group consumer COUNT 10 STREAMS stream 0",
        "XCLAIM stream group consumer 0 {half}-1",
        "XAUTOCLAIM stream group consumer 0 0 COUNT 10",
        "XAUTOCLAIM stream group consumer 100000000 0 COUNT 10",
        "XACK stream group {half}-1; XCLAIM stream group consumer 0 {half}-1 FORCE JUSTID",
        "XINFO CONSUMERS stream group",
    ],
)

GROUPS = Scene(
    "n groups and n consumers",
    (100, 1000),
    STREAM + "; each XGROUP CREATE stream group:{j} $; each XGROUP CREATECONSUMER stream group consumer:{j}",
    [
        f"{READ_GROUP} -> empty",
        "XINFO GROUPS stream",
        "XINFO CONSUMERS stream group",
        "XPENDING stream group",
        Shape(f"{ADD_CAPPED}; {READ_GROUP}; XACK stream group {{i}}-1", alters_data=True),
    ],
)

SCENES = [
    STRINGS,
    NEWER_STRINGS,
    ARGUMENTS,
    LARGE_VALUES,
    TEXTS,
    *BITMAPS,
    *HYPERLOGLOGS,
    HASHES,
    EXPIRING_FIELDS,
    LISTS,
    SETS,
    SORTED_SETS,
    PLACES,
    STREAMS,
    PENDING_ENTRIES,
    GROUPS,
]
