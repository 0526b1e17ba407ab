<?php
// phpredis. Its Redis class connects again by itself; where to is the program's to ask, with its RedisSentinel class.
//
//     phpredis.php WAY KEY HOST:PORT…

[, $way, $key] = $argv;
$nodes = array_map(fn (string $text) => explode(':', $text), array_slice($argv, 3));
define('LOGIN', [getenv('APP_USER'), getenv('APP_PASSWORD')]);

function connect(string $host, int $port): Redis
{
    $client = new Redis();
    $client->connect($host, $port, 5.0, null, 0, 5.0);
    $client->auth(LOGIN) || throw new RedisException("AUTH: {$client->getLastError()}");
    $client->setOption(Redis::OPT_MAX_RETRIES, 10);
    $client->setOption(Redis::OPT_BACKOFF_ALGORITHM, Redis::BACKOFF_ALGORITHM_EXPONENTIAL);
    $client->setOption(Redis::OPT_BACKOFF_BASE, 50);
    $client->setOption(Redis::OPT_BACKOFF_CAP, 1000);
    return $client;
}

/** A connection to where the first Sentinel that knows says the master is, or a replica. */
function find(array $sentinels, bool $master): Redis
{
    foreach ($sentinels as [$host, $port]) {
        try {
            $sentinel = new RedisSentinel($host, (int) $port, 2.0);
            if ($master) {
                $found = $sentinel->getMasterAddrByName('mymaster');
            } else {
                $up = array_filter($sentinel->slaves('mymaster'), fn (array $replica) => $replica['flags'] === 'slave');
                $one = $up ? $up[array_rand($up)] : null;
                $found = $one ? [$one['ip'], $one['port']] : null;
            }
            if ($found) {
                return connect($found[0], (int) $found[1]);
            }
        } catch (RedisException $error) {
            fwrite(STDERR, "through the Sentinel $host:$port: {$error->getMessage()}\n");
        }
    }
    throw new RedisException('no Sentinel knows of one');
}

/** Runs a command, with another connection after an error. */
function again(string $what, Redis|RedisCluster|null &$client, callable $connect, callable $command)
{
    while (true) {
        try {
            $client ??= $connect();
            $reply = $command($client);
            // RedisCluster returns false for an error reply.
            return $reply !== false ? $reply : throw new RedisException((string) $client->getLastError());
        } catch (RedisException | RedisClusterException $error) {
            fwrite(STDERR, "$what: {$error->getMessage()}\n");
            // A worker keeps its cluster client.
            $client = $client instanceof RedisCluster ? $client : null;
            usleep(50000);
        }
    }
}

$to_master = $to_replica = fn () => connect($nodes[0][0], (int) $nodes[0][1]);
if ($way === 'masters') {
    // The read timeout exceeds `hold-max`: RedisCluster takes a late reply for that of its next command.
    $cluster = new RedisCluster(null, array_slice($argv, 3), 5.0, 15.0, false, LOGIN);
    $to_master = $to_replica = fn () => $cluster;
} elseif ($way !== 'one') {
    $to_master = fn () => find($nodes, true);
    $to_replica = fn () => find($nodes, false);
}
$writer = $reader = null;
// Between two numbers: many of these programs share a machine.
const PAUSE_US = 10000;
for ($number = 1; ; $number++) {
    again('a write', $writer, $to_master, fn ($client) => $client->sAdd($key, $number));
    $counted = again('a read', $reader, $to_replica, fn ($client) => $client->sCard($key));
    if ($counted !== $number) {
        fwrite(STDERR, "$number were acknowledged, and $counted are read\n");
        exit(1);
    }
    echo "$number\n";
    usleep(PAUSE_US);
}
