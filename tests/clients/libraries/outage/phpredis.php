<?php
// phpredis. It has one exception for all errors, after which the program opens a new connection.
// ../outages.py describes the roles and their output.
//
//     phpredis.php ROLE KEY HOST:PORT

// After WATCH, so that an outage is likely to begin there, and after an error.
const PAUSE_US = 200000;

function connect(string $address): Redis
{
    [$host, $port] = explode(':', $address);
    $client = new Redis();
    $client->connect($host, (int) $port, 5.0, null, 0, 5.0);
    $client->auth([getenv('APP_USER'), getenv('APP_PASSWORD')])
        || throw new RedisException("AUTH: {$client->getLastError()}");
    return $client;
}

function subscribe(Redis $client, string $key): void
{
    $client->setOption(Redis::OPT_READ_TIMEOUT, -1);
    $client->subscribe([$key], fn ($client, $channel, $message) => print("received $message\n"));
    throw new RedisException("the subscription ended: {$client->getLastError()}");
}

function pair(Redis $client, string $key, int $number): void
{
    $transaction = $client->multi() ?: throw new RedisException("MULTI: {$client->getLastError()}");
    $transaction->sAdd("$key:first", $number);
    $transaction->sAdd("$key:second", $number);
    if ($transaction->exec() === [1, 1]) {
        echo "committed $number\n";
    }
}

function conflict(Redis $client, string $key, int $number): void
{
    $client->watch("$key:watched");
    usleep(PAUSE_US);
    $client->incr("$key:watched") ?: throw new RedisException("INCR: {$client->getLastError()}");
    $transaction = $client->multi() ?: throw new RedisException("MULTI: {$client->getLastError()}");
    $transaction->sAdd("$key:unguarded", $number);
    if (!$transaction->exec()) {
        echo "aborted $number\n";
    }
}

[, $role, $key, $address] = $argv;
echo "loaded\n";
fgets(STDIN);
$client = null;
for ($number = 1; ; $number++) {
    foreach ($role === 'subscriber' ? ['subscribe'] : ['pair', 'conflict'] as $step) {
        try {
            $client ??= connect($address);
            $step($client, $key, $number);
        } catch (RedisException $error) {
            fwrite(STDERR, "$step: {$error->getMessage()}\n");
            $client = null;
            usleep(PAUSE_US);
        }
    }
}
