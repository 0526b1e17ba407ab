<?php
// The scripts of Symfony's lock on large data: 2,000 readers share one lock through both surviving nodes. A writer gets
// it only after the last reader has released it.
require "Symfony/Component/Lock/autoload.php";

use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;

const READERS = 2000;
const TTL_SECONDS = 3600;

function expect(string $what, $expected, $got): void
{
    if ($expected !== $got) {
        printf("FAILED %s: expected %s, got %s\n", $what, var_export($expected, true), var_export($got, true));
        exit(1);
    }
}

$factories = [];
foreach (explode(",", getenv("QUORATE_SURVIVORS")) as $port) {
    $redis = new Redis();
    $redis->connect("127.0.0.1", (int) $port, 90, null, 0, 90);
    $redis->auth([getenv("APP_USER"), getenv("APP_PASSWORD")]);
    $redis->setOption(Redis::OPT_PREFIX, "app:");
    $redis->select(12);
    $factories[] = new LockFactory(new RedisStore($redis));
}
$lock = fn (int $number) => $factories[$number % 2]->createLock("shared", TTL_SECONDS, false);

$readers = [];
for ($number = 0; $number < READERS; $number++) {
    $readers[] = $reader = $lock($number);
    expect("reader $number gets the lock", true, $reader->acquireRead());
}
expect("holders of the lock", READERS, $redis->zCard("shared"));
$writer = $lock(0);
$last = array_pop($readers);
expect("the writer gets the lock beside all readers", false, $writer->acquire());
foreach ($readers as $reader) {
    $reader->release();
}
expect("the writer gets the lock beside one reader", false, $writer->acquire());
$last->release();
expect("the writer gets the free lock", true, $writer->acquire());
expect("a reader gets the lock beside the writer", false, $lock(1)->acquireRead());
$writer->release();
expect("keys that are left", 0, $redis->dbSize());
echo READERS, " readers shared a lock, and the writer got it after the last one\n";
