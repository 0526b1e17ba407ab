<?php
// phpredis: its Sentinel class finds the master, its client writes and reads there.
[, $addresses, $name] = $argv;
$master = false;
foreach (explode(',', $addresses) as $address) {
    [$host, $port] = explode(':', $address);
    try {
        $sentinel = new RedisSentinel($host, (int) $port, 2.0);
        $master = $sentinel->getMasterAddrByName($name);
        count($sentinel->sentinels($name)) === 2 or die("not two other sentinels\n");
        $sentinel->ckquorum($name) or die("no quorum\n");
    } catch (RedisException $error) {
        continue;
    }
    if ($master) {
        break;
    }
}
$master or die("no master\n");
$redis = new Redis();
$redis->connect($master[0], (int) $master[1], 20.0);
$redis->auth([getenv('APP_USER'), getenv('APP_PASSWORD')]);
$redis->set('app:php:key', "binary \0 value");
$redis->get('app:php:key') === "binary \0 value" or die("another value\n");
$replies = $redis->multi()->incr('app:php:counter')->get('app:php:counter')->exec();
$replies[0] === (int) $replies[1] or die("no transaction\n");
echo "ok\n";
